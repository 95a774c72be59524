package dev.lockstep.cluster.guest.domain;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.guest.GuestDefinitions;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.Test;

class DomainXmlTest {
    private static final Path SOCKET = Path.of("/run/a'&<b/cluster.sock");
    private static final String UUID = "6f1d3b0a-52c4-4e0b-9a57-0c1d2e3f4a5b";
    private static final String FILE =
            "<disk type='file'><driver type='qcow2' io='native'/><source file='/a'/><target dev='vdb' bus='virtio'/>%s</disk>";
    private static final String TPM = "<tpm><backend type='emulator' version='2.0'/></tpm>";

    private static DomainXml parse(String devices) throws IOException {
        return DomainXml.parse("""
            <domain type='kvm'><name>a&lt;b&amp;</name><uuid>%s</uuid><memory unit='KiB'>2048</memory>
            <os><type machine='q35'>hvm</type><loader>/CODE.fd</loader><nvram template='/VARS.fd'>/vm_VARS.fd</nvram></os>
            <devices>%s</devices></domain>""".formatted(UUID, devices), SOCKET);
    }

    private static String rejection(String devices) {
        return String.valueOf(
                assertThrows(IOException.class, () -> parse(devices).requireProtected())
                        .getMessage());
    }

    /// Returns the disk that the error message advises.
    private static String volume() {
        String message = rejection("");
        return message.substring(message.indexOf("<disk"));
    }

    /// Returns a domain whose state is in four volumes.
    private static DomainXml imported(String devices) throws IOException {
        DomainXml domain = parse(volume() + FILE.formatted("") + TPM + devices);
        domain.localDisks().getFirst().moveTo("b");
        domain.nvram().orElseThrow().moveTo("n");
        domain.setTpmVolume("t");
        return DomainXml.parse(domain.text(), SOCKET);
    }

    @Test
    void the_advised_disk_is_accepted() throws IOException {
        DomainXml domain = parse(volume() + "<disk device='cdrom'><readonly/></disk>");
        domain.requireProtected();
        assertEquals("a<b&", domain.name());
        assertEquals(Set.of("VOLUME"), domain.volumes());
        assertEquals(2 << 20, domain.memoryBytes());
        assertFalse(domain.addOutageSettings());
    }

    @Test
    void a_disk_with_an_encrypted_backing_image_is_not_imported() throws IOException {
        String backing = "<backingStore type='file'><source file='/b'>%s</source></backingStore>";
        DomainXml plain = parse(FILE.formatted(backing.formatted("")));
        assertTrue(plain.localDisks().getFirst().importObstacle().isEmpty());
        DomainXml encrypted = parse(FILE.formatted(backing.formatted("<encryption format='luks'/>")));
        assertTrue(
                encrypted.localDisks().getFirst().importObstacle().orElseThrow().contains("plain text"));
    }

    @Test
    void every_writable_disk_must_be_a_volume_of_this_cluster() {
        assertTrue(rejection(volume() + FILE.formatted("")).startsWith("its writable disk vdb is not a volume"));
        assertTrue(rejection(volume().replace("cluster.sock", "vm1.sock")).startsWith("its writable disk vda"));
    }

    @Test
    void missing_outage_settings_are_added_and_a_chosen_policy_is_kept() throws IOException {
        DomainXml domain = parse(volume().replaceAll("<reconnect[^>]*>| rerror_policy=\"stop\"", "")
                .replace("stop", "report"));
        assertTrue(domain.addOutageSettings());
        assertTrue(domain.text().contains("<reconnect delay=\"31536000\"/>"));
        assertFalse(domain.text().contains("stop"));
    }

    @Test
    void firmware_state_is_reported_until_it_has_volumes() throws IOException {
        assertEquals(
                List.of(Action.IMPORT_GUEST, Action.IMPORT_GUEST),
                List.copyOf(parse(volume() + TPM).warnings().values()));
        DomainXml domain = imported("");
        assertEquals(Map.of(), domain.warnings());
        assertEquals(Set.of("VOLUME", "b", "n", "t"), domain.volumes());
        assertFalse(domain.text().matches("(?s).*(VARS|qcow2|native).*"), domain.text());
    }

    @Test
    void an_overlay_is_local_and_its_volume_stays_fenced() throws IOException {
        String backing = volume().replace("<disk", "<backingStore").replace("</disk", "</backingStore");
        DomainXml domain = parse(FILE.formatted(backing) + FILE.formatted("").replace("vdb", "vdc"));
        assertEquals(2, domain.localDisks().size());
        assertEquals(Set.of("VOLUME"), domain.volumes());

        domain.dropLocalDisks();
        assertEquals(
                List.of("vdb " + Optional.of("VOLUME")),
                domain.writableDisks().stream()
                        .map(it -> it.target() + " " + it.volume())
                        .toList());
    }

    @Test
    void a_copy_has_its_own_volumes_and_optionally_its_own_identity() throws IOException {
        DomainXml original = imported("<interface><mac address='52:54:00:00:00:01'/></interface>");
        original.disk("vdb").orElseThrow().useVhostUser();
        Map<String, String> names = Map.of("VOLUME", "b", "b", "b2", "n", "n2", "t", "t2");
        DomainXml copy = DomainXml.parse(GuestDefinitions.copy(original.text(), SOCKET, "copy", names, true), SOCKET);
        assertEquals("copy", copy.name());
        assertEquals(Set.copyOf(names.values()), copy.volumes());
        assertNotEquals(UUID, copy.uuid());
        assertTrue(copy.text().matches("(?s).*\"52:54:00(?!:00:00:01)(:[0-9a-f]{2}){3}\".*"), copy.text());

        String same = GuestDefinitions.copy(original.text(), SOCKET, "copy", names, false);
        assertTrue(same.contains(UUID) && same.contains("52:54:00:00:00:01"));
        assertThrows(IOException.class, () -> GuestDefinitions.copy(same, SOCKET, "../a", names, false));
    }

    @Test
    void a_guest_follows_its_volumes_to_another_socket() throws IOException {
        Path next = Path.of("/run/other/nbd.sock");
        DomainXml domain = imported("");
        for (DomainDisk disk : domain.writableDisks()) {
            disk.useVhostUser();
            String xml = DomainXml.relocate(Definition.of(domain, 30), next);
            assertEquals(domain.volumes(), DomainXml.parse(xml, next).volumes());
            assertFalse(xml.contains("/cluster."), xml);
        }
    }

    @Test
    void it_lists_what_a_host_needs() throws IOException {
        String optional = FILE.formatted("<readonly/>").replace("'/a'", "'/b' startupPolicy='optional'");
        String networks = "<interface><source network='lan'/></interface><interface><source bridge='br0'/></interface>";
        assertEquals(
                Set.of("file /a", "file /CODE.fd", "file /dev/kvm", "network lan", "interface br0", "program swtpm"),
                DomainNeeds.of(
                        imported(FILE.formatted("<readonly/>") + optional + networks)
                                .text(),
                        SOCKET));
    }

    @Test
    void a_copy_shares_no_generation_id_log_or_port_with_its_original() throws IOException {
        String original = imported("""
            <serial type='file'><source path='/log/a&lt;b&amp;-serial.log'/></serial>
            <console type='pty'><log file='/log/console.log'/></console>
            <serial type='tcp'><source mode='bind' service='4555'/></serial>
            <channel type='unix'><source mode='bind' path='/run/agent'/></channel>
            <channel type='unix'><source mode='connect' path='/run/collector'/></channel>""").text().replace("<os>", "<genid>%s</genid><os>".formatted(UUID));
        String copy = GuestDefinitions.copy(original, SOCKET, "copy", Map.of(), true);
        List.of("<genid>", "/log/copy-serial.log", "/log/copy-console.log", "/run/copy-agent", "/run/collector")
                .forEach(it -> assertTrue(copy.contains(it), copy));
        assertFalse(copy.contains(UUID) || copy.contains("service="), copy);

        String restored = GuestDefinitions.copy(original, SOCKET, "a<b&", Map.of(), false);
        assertNotEquals(original, restored);
        assertEquals(original, restored.replaceFirst("<genid>[^<]*", "<genid>" + UUID));
    }

    @Test
    void only_a_read_only_drive_with_an_image_has_a_medium() throws IOException {
        DomainXml domain = parse(FILE.formatted("<readonly/>") + """
            <disk device='cdrom'><target dev='sda'/><readonly/></disk>
            <disk device='cdrom'><source file='/b' startupPolicy='optional'/><target dev='sdb'/><readonly/></disk>
            <disk device='disk'><source pool='p' volume='seed.ISO'/><target dev='sdc'/><readonly/></disk>""");
        assertEquals(
                List.of("sdb", "sdc"),
                domain.media().stream().map(it -> it.drive().target()).toList());
        domain.media().forEach(it -> it.moveTo("cd.iso/unchanged"));
        assertEquals(Set.of("cd.iso"), domain.mediaExports());
        assertEquals(Set.of(), domain.volumes());
        assertFalse(domain.addOutageSettings() || domain.text().matches("(?s).*[Pp]olicy.*"), domain.text());

        domain.media().forEach(Medium::eject);
        assertEquals(List.of(), domain.media());
        assertTrue(domain.disk("sdb").isPresent() && domain.disk("sdc").isEmpty());
    }

    @Test
    void a_document_type_is_rejected() {
        IOException e = assertThrows(
                IOException.class, () -> DomainXml.parse("<!DOCTYPE d [<!ENTITY e 'e'>]><domain/>", SOCKET));
        assertTrue(String.valueOf(e.getMessage()).startsWith("its XML is invalid"), e.getMessage());
    }
}
