package dev.lockstep.colo.node;

import static dev.lockstep.block.encryption.DiskEncryption.HEADER_BYTES;
import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.SecondaryOptions.Buffers;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.volume.AttachedVolume;
import dev.lockstep.colo.volume.EtcdProcess;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;

/// Tests pairs and members whose disks are encrypted.
@Slow
class EncryptedPairTest extends LocalNodes {
    private static final int SIZE = 4 << 20;
    private static final String SECRET = "a secret record ";

    private final EncryptionKey key = key("0123456789abcdef0123456789abcdef");
    private final EncryptionKey otherKey = key("fedcba9876543210fedcba9876543210");
    private final Map<String, EncryptionKey> keys = new HashMap<>(Map.of("a", key, "b", key, "c", key));

    private String diskName = "";

    EncryptedPairTest() throws IOException {
        layout = layout.andThen((host, it) -> it.key(keys.get(host)));
    }

    @Test
    void the_data_survives_a_switchover_a_resize_and_a_failover_and_no_file_has_plain_text() throws Exception {
        startVolume("a", "b");
        try (RemoteDevice client = open("b")) {
            assertEquals(SIZE, client.size());
            write(client, 0);
            node("a").switchover();
            awaitPrimary("b");
            write(client, 8192);
        }
        assertEquals(2 * SIZE, node("b").grow("", 2 * SIZE));
        awaitPrimary("b");
        assertEquals(2 * SIZE, node("a").status().disks().getFirst().sizeBytes());
        assertEquals(HEADER_BYTES + 2 * SIZE, Files.size(image("a")));
        assertEquals(List.of(), node("b").verify(0, false).differing());

        crash("b");
        await().atMost(TIMEOUT).until(() -> !node("a").status().peer().connected());
        node("a").failover(FailoverTo.LATEST, false);
        try (RemoteDevice client = open("a")) {
            assertEquals(record(), read(client, 0));
            assertEquals(record(), read(client, 8192));
            assertTrue(Zeroes.fill(read(client, 2 * SIZE - 4096)));
            write(client, SIZE);
        }
        start("b");
        awaitPrimary("a");
        assertEquals(-1, Files.mismatch(image("a"), image("b")));
        assertNoPlainText();
    }

    @Test
    void a_rollback_returns_to_the_checkpoint_and_the_buffers_have_no_plain_text() throws Exception {
        layout = layout.andThen((host, it) ->
                it.mode(Mode.CHECKPOINT).buffers(new Buffers.Durable(directory.resolve(host + ".buffers"))));
        startVolume("a", "b");
        try (RemoteDevice client = open("a")) {
            write(client, 0);
            long _ = node("a").checkpoint();
            write(client, 0);
            write(client, 4096);
        }
        assertNoPlainText();
        crash("a");
        await().atMost(TIMEOUT).until(() -> !node("b").status().peer().connected());
        node("b").failover(FailoverTo.CHECKPOINT, false);
        try (RemoteDevice client = open("b")) {
            assertEquals(record(), read(client, 0));
            assertTrue(Zeroes.fill(read(client, 4096)));
        }
    }

    @Test
    void a_named_disk_has_an_export_below_the_encryption() throws Exception {
        diskName = "vda";
        startVolume("a", "b");
        NbdUri below = new NbdUri(node("a").guestExports().getFirst().address(), "vda/encrypted");
        try (RemoteDevice client = open("a");
                RemoteDevice stored = RemoteDevice.open(RemoteOptions.of(below))) {
            write(client, 0);
            assertEquals(
                    ByteBuffer.wrap(Files.readAllBytes(image("a")), HEADER_BYTES, 4096), read(stored, HEADER_BYTES));
        }
    }

    @Test
    void a_write_on_another_host_fences_the_previous_owner() throws Exception {
        startVolume("a", "b");
        try (RemoteDevice old = open("a");
                AttachedVolume attached = attach(key);
                RemoteDevice next =
                        RemoteDevice.open(RemoteOptions.of(attached.exports().getFirst()))) {
            write(old, 0);
            assertEquals(record(), read(next, 0));
            write(old, 4096);
            write(next, 8192);
            assertThrows(BlockException.class, () -> write(old, 12_288));
            assertTrue(Zeroes.fill(read(next, 12_288)));
        }
    }

    @Test
    void a_host_with_a_wrong_or_missing_key_neither_starts_nor_attaches() throws Exception {
        startVolume("a", "b");
        try (RemoteDevice client = open("a")) {
            write(client, 0);
        }
        assertFails("has an encryption key, and this host has none", () -> attach(null));
        assertFails("has another encryption key", () -> attach(otherKey));

        crash("b");
        byte[] before = Files.readAllBytes(image("b"));
        keys.put("b", otherKey);
        assertFails("is wrong", () -> start("b"));
        keys.remove("b");
        assertFails("it is encrypted", () -> start("b"));
        assertArrayEquals(before, Files.readAllBytes(image("b")));
        keys.put("b", key);
        start("b");
        awaitPrimary("a");
    }

    @Test
    void a_blank_node_without_the_key_receives_no_copy() throws Exception {
        keys.remove("b");
        create("a", "b");
        start("a", "b");
        node("a").failover(FailoverTo.LATEST, true);
        await().atMost(TIMEOUT).untilAsserted(() -> {
            String error = node("a").status().toString();
            assertTrue(error.contains("has no encryption key"), error);
            String status = node("b").status().toString();
            assertTrue(status.contains("has an encryption key, and this host has none"), status);
        });
        assertTrue(Zeroes.fill(ByteBuffer.wrap(Files.readAllBytes(image("b")))));
    }

    @Test
    void a_plain_pair_keeps_a_header_that_its_guest_has_written_and_refuses_a_key() throws Exception {
        keys.clear();
        startVolume("a", "b");
        try (RemoteDevice client = open("a")) {
            write(client, HEADER_BYTES);
            crash("b");
            keys.put("b", key);
            assertFails("it has data", () -> start("b"));
            keys.clear();
            start("b");
            awaitPrimary("a");
            client.zero(HEADER_BYTES, 4096, WriteFlag.UNMAP);
            var _ = new DiskEncryption("nested", key).unlock(new Gate(client));
        }
        crashAll();
        start("a", "b");
        awaitRunning();
        try (RemoteDevice client = open("a")) {
            assertEquals("LUKS", ISO_8859_1.decode(read(client, 0).limit(4)).toString());
        }
    }

    @Test
    @NeedsPeers
    void members_grow_and_change_their_primary() throws Exception {
        try (EtcdProcess etcd = new EtcdProcess(directory)) {
            useMembers(etcd);
            layout = layout.andThen((host, it) -> it.key(keys.get(host)));
            startVolume("a", "b", "c");
            try (RemoteDevice client = open("c")) {
                write(client, 0);
            }
            assertEquals(2 * SIZE, node("a").grow("", 2 * SIZE));
            awaitPrimary("a");
            node("a").switchover("b");
            awaitPrimary("b");
            try (RemoteDevice client = open("b")) {
                assertEquals(2 * SIZE, client.size());
                assertEquals(record(), read(client, 0));
            }
            assertEquals(HEADER_BYTES + 2 * SIZE, Files.size(image("c")));
            crashAll();
        }
    }

    @Override
    Disks disks(String host) {
        return new Disks(List.of(new Disks.Disk(diskName, image(host).toString(), "raw")));
    }

    private Path image(String host) {
        return directory.resolve(host + ".raw");
    }

    private void create(String... hosts) throws IOException {
        for (String host : hosts) {
            try (RandomAccessFile file = new RandomAccessFile(image(host).toFile(), "rw")) {
                file.setLength(HEADER_BYTES + SIZE);
            }
        }
    }

    private void startVolume(String... hosts) throws Exception {
        create(hosts);
        start(hosts);
        node("a").failover(FailoverTo.LATEST, true);
        awaitPrimary("a");
    }

    private void awaitPrimary(String host) {
        await().atMost(TIMEOUT).until(() -> node(host).status().role() == Role.PRIMARY);
        awaitRunning();
    }

    private AttachedVolume attach(@Nullable EncryptionKey given) throws Exception {
        List<Peer> peers = Stream.of("a", "b")
                .map(host -> Peer.of(member(host), "vm1", "", PairTls.NONE))
                .toList();
        return AttachedVolume.start(peers, socket("c", "guest"), null, PairTls.NONE, given, TIMEOUT);
    }

    private void assertNoPlainText() throws IOException {
        try (Stream<Path> files = Files.walk(directory)) {
            for (Path file : files.filter(Files::isRegularFile).toList()) {
                String text = Files.readString(file, ISO_8859_1);
                assertFalse(text.contains(SECRET) || text.contains(key.text()), file.toString());
            }
        }
    }

    private static void assertFails(String cause, Executable start) {
        String message = String.valueOf(assertThrows(IOException.class, start).getMessage());
        assertTrue(message.contains(cause), message);
    }

    private static EncryptionKey key(String text) throws IOException {
        return new EncryptionKey(text.getBytes(ISO_8859_1), "vm1.key");
    }

    private static ByteBuffer record() {
        return ISO_8859_1.encode(SECRET.repeat(4096 / SECRET.length()));
    }

    private static void write(RemoteDevice client, long offset) throws BlockException {
        client.write(offset, record(), WriteFlag.NONE);
        client.flush();
    }

    private static ByteBuffer read(RemoteDevice client, long offset) throws BlockException {
        ByteBuffer bytes = ByteBuffer.allocate(4096);
        client.read(offset, bytes);
        return bytes.flip();
    }
}
