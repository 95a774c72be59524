package dev.lockstep.it.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.guest.libvirt.DryRuns;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.UnmetNeeds;
import dev.lockstep.it.Peer;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// The service checks through the root helper whether a host can start a guest. A script stands in for `virsh`.
class NeedsHelperIT {
    private static final String UUID = "11111111-2222-3333-4444-555555555555";
    private static final String VIRSH = """
        #!/bin/sh
        network() { echo "<network>$1</network>"; }
        case $* in
          *net-list*) printf '%s\\n' good bridged direct hostdev ;;
          *domxml-to-native*) cat "$0.error" >&2; exit 1 ;;
          *' list '*) ;;
          *good) network "<metadata><bridge name='absent0'/></metadata><bridge name='lo'/><portgroup name='a'/>" ;;
          *bridged) network "<forward mode='bridge'/><bridge name='absent0'/>" ;;
          *direct) network "<forward dev='lo'><interface dev='absent1'/></forward>" ;;
          *hostdev) network "<forward><address type='pci' domain='0xffff' bus='0xff' slot='0x1f' function='0x7'/></forward>" ;;
          *outer) echo "<filter><filterref filter='inner'/></filter>" ;;
          *cycle) echo "<filter><filterref filter='cycle'/></filter>" ;;
          *vol-path*) echo /absent/iso ;;
          *) exit 1 ;;
        esac
        """;

    @AutoClose
    private final ScriptedHelper helper;

    private final Path directory;
    private final Libvirt libvirt;

    NeedsHelperIT(@TempDir Path directory) throws IOException {
        this.directory = directory;
        helper = new ScriptedHelper(directory, ScriptedHelper.CURRENT, VIRSH);
        libvirt = helper.libvirt();
    }

    private Map<String, String> unmet(String... needs) throws IOException {
        return UnmetNeeds.find(libvirt, Set.of(needs));
    }

    @Test
    void a_network_needs_its_devices_and_an_unknown_need_is_not_met() throws IOException {
        Map<String, String> causes = Map.of(
                "network bridged", "interface absent0",
                "network direct", "interface absent1",
                "network hostdev", "file /sys/bus/pci/devices/ffff:ff:1f.7",
                "portgroup good/b", "portgroup good/b",
                "nwfilter outer", "nwfilter inner",
                "nwfilter cycle", "nwfilter cycle",
                "pool-volume images/iso", "file /absent/iso",
                "future a", "future a");
        assertEquals(causes, UnmetNeeds.find(libvirt, causes.keySet()));
        assertEquals(Map.of(), unmet("network good", "portgroup good/a", "CPUs 0"));
    }

    @Test
    @NeedsPeers
    void an_image_needs_its_backing_file() throws IOException {
        Path top = directory.resolve("top image");
        Path base = directory.resolve("base ");
        Peer.run("qemu-img", "create", "-u", "-f", "qcow2", "-b", "base ", "-F", "raw", top.toString(), "1M")
                .expectSuccess();
        assertEquals(Map.of("file " + top, "file " + base), unmet("file " + top));
        Files.createFile(base);
        assertEquals(Map.of(), unmet("file " + top, "file /dev/null"));
    }

    @Test
    void a_dry_run_that_does_not_reach_libvirt_is_not_a_rejection() throws IOException {
        String xml = "<domain><name>vm1</name><uuid>%s</uuid></domain>".formatted(UUID);
        Files.writeString(directory.resolve("virsh.error"), "error: unsupported\n\nerror: CPU\n");
        assertEquals("unsupported CPU", DryRuns.rejection(libvirt, xml));
        for (String error : List.of("error: failed to connect to the hypervisor", "")) {
            Files.writeString(directory.resolve("virsh.error"), error);
            assertThrows(IOException.class, () -> DryRuns.rejection(libvirt, xml));
        }
    }

    @Test
    @NeedsPeers
    void a_backing_file_whose_name_is_not_utf8_is_not_an_obstacle() throws IOException {
        String top = directory.resolve("top").toString();
        String create = "touch \"$0\"$'\\xe4.raw' && qemu-img create -qu -f qcow2 -b \"$0\"*.raw -F raw \"$0\" 1M";
        Peer.run("bash", "-c", create, top).expectSuccess();
        assertEquals(Map.of(), unmet("file " + top));
    }
}
