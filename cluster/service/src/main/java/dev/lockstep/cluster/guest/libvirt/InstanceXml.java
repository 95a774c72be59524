package dev.lockstep.cluster.guest.libvirt;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.guest.domain.Xml;
import dev.lockstep.cluster.guest.libvirt.Libvirt.Inspection;
import dev.lockstep.colo.volume.ReadOnlyExports;
import java.io.IOException;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds what keeps a running domain from migrating or from rebooting. The findings only explain: libvirt decides
/// whether a migration is possible.
///
/// virt-install starts the first instance from another XML than it defines. That one has temporary media, and powers
/// off when the guest reboots.
public record InstanceXml(Xml live, Xml next, boolean hasSnapshots) {
    private static final Logger LOG = LoggerFactory.getLogger("dev.lockstep.state.guest");

    public static InstanceXml of(Inspection seen) throws IOException {
        return new InstanceXml(Xml.parse(seen.live()), Xml.parse(seen.next()), seen.snapshots());
    }

    /// Lets a domain's instance survive a reboot as its definition does, unless that would run an installer again.
    /// Returns the domain's configuration afterwards.
    public static Inspection allowReboot(Libvirt libvirt, String uuid, Inspection seen) throws IOException {
        InstanceXml domain = of(seen);
        if (!domain.shouldSurviveReboot()) {
            return seen;
        }
        try {
            libvirt.run(Libvirt.Verb.ALLOW_REBOOT, uuid);
        } catch (IOException e) {
            LOG.warn("{}: cannot change its action on a reboot: {}", text(domain.live, "name"), e.getMessage());
        }
        return libvirt.inspect(uuid);
    }

    boolean shouldSurviveReboot() {
        return endsAtReboot() && bootSources(live).equals(bootSources(next));
    }

    private boolean endsAtReboot() {
        return text(live, "on_reboot").equals("destroy")
                && !text(next, "on_reboot").equals("destroy");
    }

    private static List<String> bootSources(Xml domain) {
        List<String> order =
                domain.all("os/boot").stream().map(it -> it.get("dev")).toList();
        List<String> sources = new ArrayList<>(order);
        sources.add(text(domain, "os/kernel"));
        readOnlyDisks(domain)
                .filter(it -> it.has("boot") || order.contains("cdrom"))
                .forEach(it -> sources.add(path(it) + ReadOnlyExports.volumeOf(it.get("source", "name"))));
        return sources;
    }

    /// Returns the messages for the guest's status, each with its remedy.
    public Map<String, Action> notes() {
        Map<String, Action> notes = new LinkedHashMap<>();
        List<String> blockers = new ArrayList<>();
        if (hasSnapshots) {
            blockers.add(
                    ("while libvirt has snapshots of it; on its host, run `virsh snapshot-delete %1$s --metadata NAME`"
                                    + " for each one in `virsh snapshot-list %1$s`")
                            .formatted(shellName()));
        }
        blockers.addAll(temporaryFiles());
        blockers.addAll(boundDevices());
        blockers.forEach(it -> notes.put("it cannot migrate " + it, Action.PREPARE_MIGRATION));
        if (endsAtReboot()) {
            notes.put(
                    "its next reboot powers it off, as at the end of an installation; then run `lockstep guest start`",
                    Action.NONE);
        }
        return notes;
    }

    /// `Readiness` covers only the files that the definition names.
    private List<String> temporaryFiles() {
        String lacking = "to a host without the file %s, which only its running instance uses; ";
        List<String> defined = readOnlyDisks(next).map(InstanceXml::path).toList();
        List<String> blockers = new ArrayList<>();
        for (Xml disk : readOnlyDisks(live).toList()) {
            boolean optional = List.of("optional", "requisite").contains(disk.get("source", "startupPolicy"));
            if (!path(disk).isEmpty() && !optional && !defined.contains(path(disk))) {
                String command = disk.get("device").equals("disk") ? "detach-disk" : "change-media --eject";
                blockers.add(lacking.formatted(path(disk))
                        + "on its host, run `virsh %s --live %s %s`"
                                .formatted(command, shellName(), disk.get("target", "dev")));
            }
        }
        String kernel = text(live, "os/kernel");
        if (!kernel.isEmpty() && !kernel.equals(text(next, "os/kernel"))) {
            blockers.add(lacking.formatted(kernel) + "stop it and start it again");
        }
        return blockers;
    }

    private List<String> boundDevices() {
        List<String> blockers = new ArrayList<>();
        Stream<Xml> passedThrough = Stream.concat(
                live.all("devices/hostdev").stream()
                        .filter(it -> List.of("pci", "mdev").contains(it.get("type"))),
                live.all("devices/interface").stream()
                        .filter(it -> it.get("type").equals("hostdev")));
        if (passedThrough.anyMatch(it -> !it.get("teaming", "type").equals("transient"))) {
            blockers.add(
                    "with a device of its host, unless the device's driver supports that; detach the device first");
        }
        if (live.all("devices/shmem").stream().anyMatch(it -> !it.get("role").equals("master"))) {
            blockers.add("with a <shmem> device that lacks role='master'; detach the device first");
        }
        if (live.all("devices/filesystem").stream()
                .anyMatch(it -> !it.get("driver", "type").equals("virtiofs"))) {
            blockers.add("while it has mounted a 9p <filesystem>; unmount that first");
        }
        if (live.all("cpu/feature").stream()
                        .anyMatch(it -> it.get("name").equals("invtsc")
                                && !it.get("policy").equals("disable"))
                && live.all("clock/timer").stream()
                        .allMatch(it -> it.get("frequency").isEmpty())) {
            blockers.add("with the CPU feature invtsc; give its timer tsc a frequency, and stop and start it");
        }
        return blockers;
    }

    private String shellName() {
        String name = text(live, "name");
        return name.matches("\\p{Alpha}[\\w.-]*") ? name : text(live, "uuid");
    }

    private static Stream<Xml> readOnlyDisks(Xml domain) {
        return domain.all("devices/disk").stream().filter(it -> it.has("readonly"));
    }

    private static String path(Xml disk) {
        return disk.get("source", "file") + disk.get("source", "dev");
    }

    private static String text(Xml domain, String path) {
        return domain.first(path).map(Xml::content).orElse("");
    }
}
