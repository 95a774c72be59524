package dev.lockstep.cluster.guest.libvirt;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.guest.Guest;
import dev.lockstep.cluster.guest.Passthrough;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.domain.DomainNeeds;
import dev.lockstep.cluster.guest.domain.Xml;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.cluster.simulation.Topology;
import dev.lockstep.cluster.simulation.libvirt.Domains;
import dev.lockstep.cluster.simulation.libvirt.FakeLibvirt;
import dev.lockstep.cluster.simulation.libvirt.Hypervisors;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The checks of a `HostSurvey`, on the files of a made-up machine.
class HostChecksTest {
    private static final Path SOCKET = Path.of("/run/test.sock");

    private final Path root;
    private final LinuxMachine machine;

    HostChecksTest(@TempDir Path root) {
        this.root = root;
        machine = new LinuxMachine(root);
    }

    private void write(String directory, String file, String content) throws IOException {
        Files.writeString(Files.createDirectories(root.resolve(directory)).resolve(file), content + "\n");
    }

    private List<String> lacks(String xml) throws IOException {
        return DomainNeeds.of("<domain>" + xml + "</domain>", SOCKET).stream()
                .filter(machine::lacks)
                .toList();
    }

    private static Definition definition(String xml) {
        return new Definition("vm", "", "<domain>" + xml + "</domain>", 2L << 30, Set.of(), 30, Set.of());
    }

    @Test
    void pinned_cpus_must_exist_and_one_must_be_online() throws IOException {
        write("sys/devices/system/cpu", "possible", "0-7");
        write("sys/devices/system/cpu", "online", "0-3");
        assertEquals(List.of("CPUs 4,6", "CPUs 3-8"), lacks("""
            <vcpu cpuset='2-8,^8'/><cputune><vcpupin cpuset='4,6'/><emulatorpin cpuset='3-8'/></cputune>
            <numatune><memory nodeset='0'/></numatune>"""));
    }

    @Test
    void a_fixed_port_must_be_free() throws IOException {
        try (ServerSocket used = new ServerSocket(0, 1, InetAddress.ofLiteral("127.0.0.1"))) {
            String vnc = "<devices><graphics listen='127.0.0.1' port='%d' autoport='no'/></devices>"
                    .formatted(used.getLocalPort());
            assertEquals(List.of("free port 127.0.0.1:" + used.getLocalPort()), lacks(vnc));
            assertEquals(List.of(), lacks(vnc.replace("'no'", "'yes'")));
        }
    }

    @Test
    void a_device_is_found_by_its_ids_or_bound_by_its_address() throws IOException {
        String xml = """
            <devices><hostdev type='usb'><source><vendor id='0x0529'/><product id='0x0001'/></source></hostdev>
            <hostdev type='usb'><source><address bus='1' device='12'/></source></hostdev>
            <interface type='hostdev'><source><address type='pci' bus='0x3b' slot='0x10' function='0x2'/></source></interface>
            </devices>""";
        assertEquals(List.of("USB device 0529:0001"), lacks(xml));
        write("sys/bus/usb/devices/1-2", "idVendor", "0529");
        write("sys/bus/usb/devices/1-2", "idProduct", "0001");
        assertEquals(List.of(), lacks(xml));
        assertEquals(
                List.of("the USB device 1.12", "the PCI device 0000:3b:10.2"),
                Passthrough.devices(Guest.added(definition(xml), "a")));
        write("sys/bus/pci/devices/0000:3b:10.2", "vendor", "0x8086");
        write("sys/bus/pci/devices/0000:3b:10.2", "device", "0x1521");
        assertEquals("8086:1521", machine.pciModel("0000:3b:10.2"));
    }

    @Test
    void huge_pages_count_only_for_the_cells_that_use_their_size() throws IOException {
        write("proc", "meminfo", "MemAvailable: 1024 kB\nHugepagesize: 2048 kB");
        write("sys/kernel/mm/hugepages/hugepages-2048kB", "free_hugepages", "1024");
        MemoryNeed huge = MemoryNeed.of(definition("<memoryBacking><hugepages/></memoryBacking>"));
        assertEquals(List.of(), huge.lacks(machine.memory()));
        assertEquals(2L << 30, huge.usableBytes(machine.memory()));

        write("sys/kernel/mm/hugepages/hugepages-2048kB", "resv_hugepages", "1");
        assertEquals(List.of("2048 MiB of free huge pages"), huge.lacks(machine.memory()));
        MemoryNeed mixed = MemoryNeed.of(definition("""
            <memoryBacking><hugepages><page size='1048576' nodeset='1'/></hugepages></memoryBacking>
            <cpu><numa><cell memory='1048576'/><cell memory='1048576'/></numa></cpu>"""));
        assertEquals(
                List.of("1024 MiB of free memory", "1024 MiB of free huge pages of 1024 MiB each"),
                mixed.lacks(machine.memory()));
    }

    @Test
    void a_dry_run_omits_the_devices_that_libvirt_would_open_or_wrongly_reject() throws IOException {
        String xml =
                "<domain><cpu check='%s'/><devices><hostdev type='pci'/><tpm><backend type='emulator'/></tpm>%s</devices></domain>";
        String omitted = "<interface type='bridge'/><hostdev type='usb'/><tpm><backend type='passthrough'/></tpm>";
        assertEquals(Xml.parse(xml.formatted("partial", "")).text(), DryRuns.prepare(xml.formatted("full", omitted)));
    }

    @Test
    void one_dry_run_a_minute_detects_a_change_for_all_guests() {
        Simulator.run(1, _ -> {}, () -> {
            FakeLibvirt libvirt = new Hypervisors(
                            new Topology(),
                            (_, _) -> {
                                throw new IOException("no volumes");
                            },
                            (_, _) -> false)
                    .on("a");
            List<Definition> guests = IntStream.range(0, 10)
                    .mapToObj(it -> Domains.of("vm" + it, SOCKET, List.of()))
                    .map(it -> new Definition(it.name(), it.uuid(), it.xml(), 0, Set.of(), 30, Set.of()))
                    .toList();
            DryRuns runs = new DryRuns(libvirt);
            for (int round = 0; round < 12; round++) {
                assertEquals(Map.of(), runs.update(guests));
                Time.sleep(Duration.ofSeconds(15));
            }
            assertEquals(guests.size() + 2, libvirt.dryRuns());

            libvirt.setMachineTypes("q35");
            assertEquals(guests.size(), runs.update(guests).size());
            libvirt.setMachineTypes("pc");
            assertEquals(Map.of(), runs.update(guests));
            libvirt.setAvailable(false);
            assertEquals(Map.of(), new DryRuns(libvirt).update(guests));
        });
    }
}
