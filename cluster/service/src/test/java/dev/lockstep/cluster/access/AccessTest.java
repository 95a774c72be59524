package dev.lockstep.cluster.access;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.MessageDigest;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.time.Instant;
import java.util.Arrays;
import java.util.HexFormat;
import java.util.List;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class AccessTest {
    private final ClusterKey old = ClusterKey.generate();
    private final ClusterKey next = ClusterKey.generate();

    @TempDir
    private Path directory;

    @Test
    void hosts_in_adjacent_phases_accept_each_other_and_the_last_phase_rejects_the_old_key() {
        KeyRing first = new KeyRing(old, null);
        KeyRing ring = first;
        KeyRecord record = KeyRecord.begin(Catalog.EMPTY, old, next);
        for (; record.phase() != KeyRecord.Phase.DONE; record = record.advance(List.of())) {
            KeyRing after = record.target(ring, next).orElseThrow();
            assertTrue(connects(ring, after) && connects(after, ring), record::toString);
            assertEquals(Optional.of(after), record.target(after, next), "a repeated phase changes nothing");
            ring = after;
        }
        assertEquals(new KeyRing(next, null), ring);
        assertFalse(connects(first, ring));
        assertFalse(connects(new KeyRing(old, next), ring));
        assertEquals(Optional.empty(), record.target(first, next));
    }

    private static boolean connects(KeyRing client, KeyRing server) {
        return Arrays.equals(client.secret(client.identity()), server.secret(client.identity()));
    }

    @Test
    void a_host_accepts_only_the_key_that_the_catalog_names() {
        KeyRecord record = KeyRecord.begin(Catalog.EMPTY, old, next);
        assertEquals(Optional.empty(), record.target(new KeyRing(old, null), ClusterKey.generate()));
        assertEquals(Optional.empty(), record.advance(List.of()).target(new KeyRing(old, null), next));
    }

    @Test
    void a_token_ends_with_its_time_and_with_its_key() throws IOException {
        Instant expiry = Instant.ofEpochSecond(2_000_000_000);
        String text = JoinToken.issue(old, expiry).text();
        JoinToken token = JoinToken.parse(text + "\r\n");
        assertTrue(token.isValid(old, expiry.minusSeconds(1)));
        assertFalse(token.isValid(old, expiry));
        assertFalse(token.isValid(next, expiry.minusSeconds(1)));
        assertFalse(JoinToken.parse("3" + text.substring(1)).isValid(old, expiry));
        assertThrows(IOException.class, () -> JoinToken.parse(text.substring(0, text.length() - 1)));
        assertNull(new KeyRing(old, null).secret("token-1"));
    }

    @Test
    void a_key_file_may_have_been_edited() throws IOException {
        KeyRing both = new KeyRing(old, next);
        assertEquals(both, parse(both.text()));
        assertEquals(new KeyRing(old, null), parse("\uFEFF# key\r\n qemu : %s # ours\r\n\r\n".formatted(old.hex())));
        for (String bad : List.of("", "qemu:12", old.hex(), both.text() + both.text(), "rotation:" + old.hex())) {
            assertFalse(
                    assertThrows(IOException.class, () -> parse(bad)).toString().contains(old.hex()));
        }
    }

    private static KeyRing parse(String text) throws IOException {
        return KeyRing.parse("file", TextFile.decode("file", text.getBytes(UTF_8)));
    }

    @Test
    void an_interrupted_installation_is_noticed_and_completed() throws Exception {
        KeyFiles files = new KeyFiles(directory.resolve(KeyRing.FILE), directory, "10.0.0.11", null, null);
        files.write(new SetupFiles(), new KeyRing(old, next));
        files.writeMember(new SetupFiles(), old);
        Path obstacle = Files.createDirectories(directory.resolve("server-key.pem.new/full"));
        assertThrows(IOException.class, () -> files.write(new SetupFiles(), new KeyRing(next, old)));
        assertTrue(files.isUnfinished());

        Files.delete(obstacle);
        files.write(new SetupFiles(), KeyRing.read(files.keyFile()));
        assertFalse(files.isUnfinished());
        List<? extends Certificate> authorities = certificates("ca-cert.pem");
        assertEquals(2, authorities.size());
        certificates("server-cert.pem").getFirst().verify(authorities.getFirst().getPublicKey());
        assertEquals(
                new EtcdCertificates(next, "10.0.0.11").hostKey(),
                Files.readString(directory.resolve("server-key.pem")));
    }

    /// etcd's members may have certificates that 0.2.0-beta3 has issued. The digests are those of its output.
    @Test
    void certificates_have_the_content_of_the_last_release() throws Exception {
        new KeyFiles(directory.resolve(KeyRing.FILE), directory, "10.0.0.11", null, null)
                .write(new SetupFiles(), new KeyRing(ClusterKey.parse("5".repeat(64)), null));
        assertEquals("317d0d8d55988dfddd8168f68963b22b6d3b79cdc930106ca39a3921d01719ae", contentDigest("ca-cert.pem"));
        assertEquals(
                "209785fd382d212abc9538bd1b2c7907e9e6eb765ab0651bf17bb2f7eda8fe63", contentDigest("client-cert.pem"));
    }

    private String contentDigest(String name) throws Exception {
        byte[] content = ((X509Certificate) certificates(name).getFirst()).getTBSCertificate();
        return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(content));
    }

    private List<? extends Certificate> certificates(String name) throws Exception {
        try (InputStream input = Files.newInputStream(directory.resolve(name))) {
            return List.copyOf(CertificateFactory.getInstance("X.509").generateCertificates(input));
        }
    }

    @Test
    void a_remote_etcd_needs_tls_and_authentication() throws IOException {
        Path password = directory.resolve("password");
        assertEquals("", lack("etcd://127.0.0.1:2379", null, null));
        assertEquals("TLS and authentication", lack("etcd://127.0.0.1:2379,10.0.0.11:2379", null, null));
        assertEquals("TLS", lack("etcd://me@10.0.0.11:2379", password, null));
        assertEquals("authentication", lack("etcd://10.0.0.11:2379", null, directory));
        assertEquals("", lack("etcd://me@10.0.0.11:2379", password, directory));
        Files.createFile(directory.resolve("client-cert.pem"));
        assertEquals("", lack("etcd://10.0.0.11:2379", null, directory));
    }

    private static String lack(String url, @Nullable Path password, @Nullable Path certificates) {
        return EtcdExposure.warning(ArbiterOptions.parse(url, password, certificates, null))
                .map(text -> text.replaceFirst("etcd is used without ([^,]*),.*", "$1"))
                .orElse("");
    }
}
