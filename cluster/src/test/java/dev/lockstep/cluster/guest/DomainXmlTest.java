package dev.lockstep.cluster.guest;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

class DomainXmlTest {
    private static final Path SOCKET = Path.of("/run/a'&<b/cluster.sock");
    private static final String FILE = "<disk type='file'><source file='/a.raw'/><target dev='vdb'/>%s</disk>";

    private static DomainXml parse(String devices) throws IOException {
        return DomainXml.parse("""
            <domain><name>a&lt;b&amp;</name><uuid>u</uuid><memory unit='KiB'>2048</memory><devices>%s</devices></domain>
            """.formatted(devices), SOCKET, 30);
    }

    private static String rejection(String devices) {
        return String.valueOf(
                assertThrows(IOException.class, () -> parse(devices)).getMessage());
    }

    /// Returns the disk that the error message advises.
    private static String volume() {
        String message = rejection("");
        return message.substring(message.indexOf("<disk"));
    }

    @Test
    void the_advised_disk_is_accepted() throws IOException {
        DomainXml domain = parse(volume() + "<disk device='cdrom'><readonly/></disk>");
        assertEquals("a<b&", domain.definition().name());
        assertEquals(Set.of("NAME"), domain.definition().volumes());
        assertEquals(2 << 20, domain.definition().memoryBytes());
        assertEquals(List.of(), domain.warnings());
    }

    @Test
    void every_writable_disk_must_be_a_volume_of_this_cluster() {
        assertTrue(rejection(volume() + FILE.formatted("")).startsWith("its writable disk vdb is not a volume"));
        assertTrue(rejection(volume().replace("cluster.sock", "vm1.sock")).startsWith("its writable disk vda"));
    }

    @Test
    void state_that_stays_on_one_host_is_reported() throws IOException {
        String devices = volume().replace("<reconnect delay='60'/>", "") + FILE.formatted("<readonly/>") + "<tpm/>";
        assertEquals(
                List.of(
                        "the disk vda fails when the service restarts; add <reconnect delay='60'/> to its <source>",
                        "the source of the read-only disk vdb must exist on every host",
                        "the state of <tpm> stays on its host, and is not replicated"),
                parse(devices).warnings());
    }

    @Test
    void a_document_type_is_rejected() {
        IOException e = assertThrows(
                IOException.class, () -> DomainXml.parse("<!DOCTYPE d [<!ENTITY e 'e'>]><domain/>", SOCKET, 30));
        assertTrue(String.valueOf(e.getMessage()).startsWith("its XML is invalid"), e.getMessage());
    }
}
