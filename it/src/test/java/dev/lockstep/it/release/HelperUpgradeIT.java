package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.guest.libvirt.DomainRemoval;
import dev.lockstep.cluster.guest.libvirt.DryRuns;
import dev.lockstep.cluster.guest.libvirt.Instance;
import dev.lockstep.cluster.guest.libvirt.Libvirt;
import dev.lockstep.cluster.guest.libvirt.NbdDisk;
import dev.lockstep.cluster.guest.libvirt.UnmetNeeds;
import dev.lockstep.it.Releases;
import dev.lockstep.it.guest.ScriptedHelper;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedClass;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// A package replaces the root helper under a running service. This service therefore has the same effects with the
/// helper of either release.
@NeedsPeers
@ParameterizedClass
@ValueSource(strings = {ScriptedHelper.CURRENT, Releases.PREVIOUS})
class HelperUpgradeIT {
    private static final String UUID = "11111111-2222-3333-4444-555555555555";
    private static final String RECORD = "var/lib/lockstep-guests/" + UUID + ".stored";
    private static final String UNDEFINE = "undefine --snapshots-metadata --checkpoints-metadata --keep-nvram ";

    /// Keeps one domain in files, and logs its changes. The file `VERB.error` makes a verb fail.
    private static final String VIRSH = """
        #!/bin/sh
        shift
        uuid=%s
        disk="<disk><source protocol='nbd' name='data' index='3'/><target dev='vdb'/></disk>"
        [ ! -e "$1.error" ] || { cat "$1.error" >&2; exit 1; }
        case $1 in destroy | managedsave-remove | undefine | blockresize | qemu-*) echo "$*" | sed "s/ $uuid//" >>changes ;; esac
        case $* in
          'list --uuid') grep -q 'shut off' state || echo $uuid ;;
          list*paused) ! grep -q paused state || echo $uuid ;;
          list*managed-save*) [ ! -e saved ] || echo $uuid ;;
          list*name) echo "$uuid vm1   " ;;
          list*) echo $uuid ;;
          domstate*) cat state ;;
          domname*) echo vm1 ;;
          domblkerror*) cat details ;;
          metadata*) cat metadata ;;
          dumpxml*xpath*) echo "$disk" ;;
          dumpxml*) echo "<domain><metadata>$(cat metadata)</metadata><devices>$disk</devices></domain>" ;;
          destroy*) echo 'shut off (destroyed)' >state ;;
          managedsave-remove*) rm saved ;;
          qemu-monitor-command*) rm blockresize.error ;;
          net-list*) echo lan ;;
        esac
        """.formatted(UUID);

    @AutoClose
    private final ScriptedHelper helper;

    private final Path directory;
    private final Libvirt libvirt;

    HelperUpgradeIT(String release, @TempDir Path directory) throws IOException {
        this.directory = directory;
        helper = new ScriptedHelper(directory, release, VIRSH);
        libvirt = helper.libvirt();
        helper.write("metadata", "");
    }

    private void assertChanges(String... expected) throws IOException {
        assertEquals(List.of(expected), Files.readAllLines(directory.resolve("changes")));
        helper.write("changes", "");
    }

    private void createDomain() throws IOException {
        helper.write("state", "running (booted)");
        helper.write("saved", "");
        helper.write(RECORD, "earlier");
    }

    @ParameterizedTest
    @CsvSource({
        "paused (user), '', SUSPENDED",
        "paused (user), gate, IO_ERROR",
        "paused (I/O error), vdb: no space, NO_SPACE",
        "shut off (shutdown), '', SHUT_DOWN",
        "shut off (shutdown), terminating on signal 15 from pid 77, SHUT_DOWN",
        "shut off (shutdown), terminating on signal 15 from pid 7 (libvirtd), SHUT_DOWN",
        "shut off (shutdown), terminating on signal 15 from pid 7 (bash), TERMINATED"
    })
    void a_state_has_one_meaning(String state, String details, Instance instance) throws IOException {
        helper.write("state", state);
        helper.write(details.equals("gate") ? "run/lockstep-tpm/" + UUID + ".paused" : "details", details);
        helper.write("var/log/libvirt/qemu/vm1.log", details);
        helper.write("run/libvirtd.pid", "77");
        assertEquals(instance, libvirt.state(UUID));
        if (instance.isPaused()) {
            Map<String, Instance> active = new HashMap<>();
            assertThrows(IOException.class, () -> libvirt.watch(active::putAll));
            assertEquals(Map.of(UUID, instance), active);
        }
    }

    @ParameterizedTest
    @CsvSource({"'', --keep-tpm", "<lockstep:tpm xmlns:lockstep='urn:lockstep:tpm' volume='tpm'/>, --tpm"})
    void a_removal_deletes_a_tpm_only_if_it_has_a_volume(String metadata, String option) throws IOException {
        helper.write("metadata", metadata);
        createDomain();
        DomainRemoval.discard(libvirt, UUID);
        assertChanges("destroy", "managedsave-remove", UNDEFINE + option);
    }

    @ParameterizedTest
    @ValueSource(strings = {"destroy", "dumpxml", "managedsave-remove"})
    void an_interrupted_removal_is_repeated_and_keeps_a_changed_definition(String verb) throws IOException {
        createDomain();
        helper.write(verb + ".error", "error: End of file");
        assertThrows(IOException.class, () -> DomainRemoval.discardDeposed(libvirt, UUID, "<domain/>"));
        Files.delete(directory.resolve(verb + ".error"));
        DomainRemoval.discardDeposed(libvirt, UUID, "<domain/>");
        assertChanges("destroy", "managedsave-remove", UNDEFINE + "--keep-tpm");
        assertTrue(Files.exists(directory.resolve(RECORD).resolveSibling(UUID + "..xml")));
        assertFalse(Files.exists(directory.resolve(RECORD)));
    }

    @Test
    void a_resize_makes_an_idle_guest_reconnect() throws IOException {
        String read = "qemu-monitor-command --hmp qemu-io libvirt-3-storage \"read -q 0 512\"";
        helper.write("blockresize.error", "");
        NbdDisk.find(libvirt, UUID, "data").orElseThrow().grow(libvirt, UUID, 4096);
        assertChanges(read, "blockresize vdb 4096B");
    }

    @Test
    void a_host_reports_why_it_cannot_start_a_guest() throws IOException {
        assertEquals(
                Map.of("network wan", "network wan"), UnmetNeeds.find(libvirt, Set.of("network lan", "network wan")));

        String xml = "<domain><name>vm1</name><uuid>%s</uuid></domain>".formatted(UUID);
        assertEquals("", DryRuns.rejection(libvirt, xml));
        assertTrue(DryRuns.rejection(libvirt, xml.replace('5', '6')).startsWith("another domain has its name"));
        helper.write("domxml-to-native.error", "error: unsupported\n");
        assertEquals("unsupported", DryRuns.rejection(libvirt, xml));
    }
}
