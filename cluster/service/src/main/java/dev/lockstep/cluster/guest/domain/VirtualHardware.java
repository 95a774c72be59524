package dev.lockstep.cluster.guest.domain;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Stream;

/// The parts of a domain's XML that need only QEMU and memory, which `DryRuns` and `MemoryNeed` check.
final class VirtualHardware {
    /// The known children of the elements whose children are examined, apart from those of a device.
    private static final Map<String, Set<String>> CHILDREN = Map.of(
            "domain", words("""
                name uuid hwuuid genid title description metadata sysinfo os cpu clock features pm perf resource devices
                memory maxMemory currentMemory memoryBacking vcpu vcpus iothreads iothreadids defaultiothread
                blkiotune memtune cputune numatune throttlegroups on_poweroff on_reboot on_crash on_lockfailure keywrap
                qemu:capabilities qemu:deprecation qemu:override"""),
            "os", words("type firmware boot bootmenu smbios bios cmdline acpi"),
            "resource", words("fibrechannel"),
            "cputune", words("""
                shares period quota global_period global_quota emulator_period emulator_quota iothread_period
                iothread_quota vcpupin emulatorpin iothreadpin vcpusched iothreadsched emulatorsched"""),
            "devices", words("""
                disk controller filesystem interface input sound audio hostdev graphics video console parallel serial
                channel smartcard hub redirdev redirfilter rng tpm shmem memory crypto watchdog memballoon nvram panic
                iommu vsock"""));

    private static final Set<String> DEVICE_CHILDREN = words("""
        address alias acpi boot driver model target rom readonly shareable transient serial wwn vendor product iotune
        throttlefilters geometry blockio master pcihole64 binary idmap mac link mtu coalesce guest ip route tune
        bandwidth vlan port teaming audio codec input output channel image jpeg zlib playback streaming clipboard mouse
        filetransfer protocol usbdev rate size msi uuid stats cid""");

    /// The elements that hold free text, which may look like a path.
    private static final Set<String> TEXTS = words("title description metadata cmdline sysinfo");

    private VirtualHardware() {}

    private static Set<String> words(String text) {
        return Set.of(text.split("\\s"));
    }

    /// Describes the elements of a domain that are unknown or have a path, such as `<portForward> in <interface>`.
    static List<String> otherParts(Xml domain) {
        return otherChildren(domain, false).toList();
    }

    private static Stream<String> otherChildren(Xml parent, boolean isDevice) {
        Set<String> known = isDevice ? DEVICE_CHILDREN : CHILDREN.get(parent.tag());
        return parent.children().stream()
                .filter(child -> !TEXTS.contains(child.tag()))
                .flatMap(child -> (known != null && !known.contains(child.tag()))
                                || child.values().anyMatch(it -> it.startsWith("/"))
                        ? Stream.of(child.describe()
                                + (parent.tag().equals("domain") ? "" : " in <%s>".formatted(parent.tag())))
                        : otherChildren(child, parent.tag().equals("devices")));
    }
}
