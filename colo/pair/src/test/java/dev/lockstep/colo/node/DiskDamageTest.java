package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Tests a pair whose images lose data.
@Slow
class DiskDamageTest extends LocalNodes {
    private static final int SIZE = 4 << 20;
    private static final int STEP = 64 << 10;

    /// What a truncation leaves, which includes the tables of a qcow2 image.
    private static final int KEPT = 1 << 20;

    private String format = "raw";

    /// The name of each image, with a place for its path.
    private String imageName = "%s";

    private long rawBytes = SIZE;

    @ParameterizedTest
    @CsvSource({"raw, a", "raw, b", "qcow2, a"})
    void an_image_that_is_truncated_under_a_write_is_rebuilt(String imageFormat, String host) throws Exception {
        format = imageFormat;
        startPair();
        truncate(host);
        try (RemoteDevice client = open("a")) {
            // The last block would give a raw image its size again.
            client.write(SIZE - 512, ByteBuffer.allocate(512), WriteFlag.DURABLE);
            assertIntact(client);
        }
        assertRebuilt(host);
        assertEquals(format.equals("qcow2"), Files.exists(directory.resolve(host + ".img.damaged")));
    }

    /// The file has space beyond its last cluster, so its length alone would not show the hole.
    @Test
    void a_write_does_not_extend_the_truncated_qcow2_image_of_a_secondary() throws Exception {
        format = "qcow2";
        startPair();
        truncate("b");
        try (RemoteDevice client = open("a")) {
            client.write(SIZE - 4096, ByteBuffer.allocate(4096), WriteFlag.DURABLE);
        }
        assertRebuilt("b");
        assertEquals(KEPT, Files.size(directory.resolve("b.img.damaged")));
    }

    @Test
    void an_idle_image_that_is_replaced_is_rebuilt_and_the_other_file_is_kept() throws Exception {
        startPair();
        Files.delete(image("a"));
        Files.writeString(image("a"), "another file");
        await().atMost(TIMEOUT).until(() -> node("b").status().role() == Role.PRIMARY);
        assertRebuilt("a");
        assertEquals("another file", Files.readString(directory.resolve("a.img.damaged")));
    }

    @ParameterizedTest
    @ValueSource(strings = {"raw", "qcow2"})
    void a_primary_that_is_truncated_in_a_crash_is_not_promoted_and_is_rebuilt(String imageFormat) throws Exception {
        format = imageFormat;
        startPair();
        crashAll();
        truncate("a");
        start("a");
        assertTrue(node("a").damage().isPresent());
        // In checkpoint mode, a plain failover would discard the writes since the checkpoint.
        assertTrue(String.valueOf(node("a").status().advice()).contains("failover --to latest` there"));
        assertThrows(QmpException.class, () -> node("a").failover(FailoverTo.LATEST, false));
        start("b");
        node("b").failover(FailoverTo.LATEST, true);
        assertRebuilt("a");
    }

    @Test
    void a_node_without_a_state_file_rejects_an_image_that_is_cut_off() throws Exception {
        format = "qcow2";
        startPair();
        crashAll();
        truncate("a");
        for (String file : List.of("a.state", "a.state.0", "a.state.1")) {
            Files.delete(directory.resolve(file));
        }
        String error = assertThrows(IOException.class, () -> start("a")).toString();
        assertTrue(error.contains("is cut off"), error);
    }

    @ParameterizedTest
    @CsvSource({"a, a", "a, ab", "b, b"})
    void an_image_that_is_changed_after_a_crash_is_repaired_from_the_peer(String host, String crashed)
            throws Exception {
        startPair();
        await().atMost(TIMEOUT).until(() -> hasStamp("a") && hasStamp("b"));
        List<String> down = List.of(crashed.split("", 0));
        for (String each : down) {
            // A process that is killed does not record its image's modification time.
            Path lockFile = directory.resolve(each + ".state");
            String whileRunning = Files.readString(lockFile);
            crash(each);
            Files.writeString(lockFile, whileRunning);
        }
        try (RandomAccessFile file = new RandomAccessFile(image(host).toFile(), "rw")) {
            file.writeLong(-1);
        }
        Files.setLastModifiedTime(image(host), FileTime.from(Instant.now().plus(TIMEOUT)));
        for (String each : down) {
            start(each);
        }
        assertRebuilt(host);
    }

    @Test
    void an_image_is_not_opened_in_another_format_and_keeps_its_state() throws Exception {
        format = "qcow2";
        startPair();
        stop("a");
        crashAll();
        format = "raw";
        for (String host : List.of("a", "b")) {
            String error = assertThrows(IOException.class, () -> start(host)).toString();
            assertTrue(error.contains("as raw: this node has used it as qcow2"), error);
        }
        format = "qcow2";
        start("a");
        start("b");
        assertEquals(Optional.empty(), node("a").damage());
        assertRebuilt("b");
    }

    @ParameterizedTest
    @CsvSource(delimiter = '|', quoteCharacter = '`', textBlock = """
        0   | {'driver':'raw','offset':OFFSET,'size':4194304,'file':FILE}
        512 | {'driver':'raw','offset':OFFSET,'size':4194304,'file':FILE}
        512 | {'driver':'raw','offset':OFFSET,'size':4194304,'file':{'driver':'copy-on-read','file':FILE}}
        512 | {'driver':'raw','file':{'driver':'raw','offset':OFFSET,'size':4194304,'file':FILE}}
        """)
    void an_image_is_not_opened_at_another_offset_and_keeps_its_state(String offset, String options) throws Exception {
        String name = "json:"
                + options.replace("FILE", "{'driver':'file','filename':'%s'}").replace('\'', '"');
        rawBytes = 2L * SIZE;
        imageName = name.replace("OFFSET", offset);
        startPair();
        stop("a");
        crashAll();
        imageName = name.replace("OFFSET", "\"1k\"");
        for (String host : List.of("a", "b")) {
            String error = assertThrows(IOException.class, () -> start(host)).toString();
            assertTrue(error.contains("at offset=1024: this node has used it at offset=" + offset), error);
        }
        imageName = name.replace("OFFSET", offset);
        start("a");
        start("b");
        assertEquals(Optional.empty(), node("a").damage());
        assertRebuilt("b");
    }

    @Test
    void an_image_that_is_converted_in_place_is_rebuilt() throws Exception {
        format = "qcow2";
        startPair();
        stop("b");
        Files.write(image("b"), new byte[SIZE]);
        format = "raw";
        start("b");
        assertRebuilt("b");
    }

    private boolean hasStamp(String host) throws IOException {
        return Files.readString(directory.resolve(host + ".state.0")).matches("(?s).*\nstamp [1-9].*");
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_sole_primary_fails_the_missing_part_and_does_not_overwrite_its_peer(boolean isAtEnd) throws Exception {
        startPair();
        crash("b");
        node("a").goAlone();
        await().atMost(TIMEOUT).until(() -> !node("a").status().holdsWrites());
        try (RemoteDevice client = open("a")) {
            client.write(512, ByteBuffer.allocate(512), WriteFlag.DURABLE);
            truncate("a");
            if (isAtEnd) {
                assertThrows(BlockException.class, () -> client.write(SIZE - 512, marker(0), WriteFlag.NONE));
            } else {
                // A whole block needs no read for its checksum, so only the write can notice the truncation.
                ByteBuffer block = ByteBuffer.allocate(4096);
                assertThrows(BlockException.class, () -> client.write(2 * KEPT, block, WriteFlag.DURABLE));
            }
            assertThrows(BlockException.class, () -> client.read(KEPT, ByteBuffer.allocate(512)));
            client.read(0, ByteBuffer.allocate(512));
        }
        assertTrue(String.valueOf(node("a").status().error()).contains("truncated"));
        start("b");
        assertThrows(QmpException.class, () -> node("a").resync(false));
        assertEquals(KEPT, Files.size(image("a")));
        assertEquals(marker(SIZE - STEP), ByteBuffer.wrap(Files.readAllBytes(image("b")), SIZE - STEP, 512));
        assertThrows(IOException.class, () -> stop("a"));
    }

    @Test
    void an_idle_image_that_is_truncated_at_the_end_of_its_last_write_keeps_the_rest_readable() throws Exception {
        startPair();
        crash("b");
        node("a").goAlone();
        await().atMost(TIMEOUT).until(() -> !node("a").status().holdsWrites());
        try (RemoteDevice client = open("a")) {
            client.write(KEPT - 512, marker(0), WriteFlag.DURABLE);
            // The node inspects its image every 5 s.
            await().during(Duration.ofSeconds(8))
                    .atMost(TIMEOUT)
                    .until(() -> node("a").damage().isEmpty());
            truncate("a");
            assertThrows(BlockException.class, () -> client.read(KEPT, ByteBuffer.allocate(512)));
            ByteBuffer found = ByteBuffer.allocate(512);
            client.read(0, found);
            assertEquals(marker(0), found.clear());
        }
        assertThrows(IOException.class, () -> stop("a"));
    }

    /// Waits for the resync of a host, and reads its copy after a restart.
    private void assertRebuilt(String host) throws Exception {
        await().atMost(TIMEOUT).until(() -> {
            ReplicaNode other = node(host.equals("a") ? "b" : "a");
            if (other.status().role() == Role.PRIMARY && other.status().state() == State.DEGRADED) {
                try {
                    other.resync(false);
                } catch (QmpException _) {
                    // The image has not been restored yet. The primary would wait for seconds before it tries again.
                }
            }
            return isRunning() && node(host).damage().isEmpty();
        });
        crashAll();
        start(host);
        assertEquals(Optional.empty(), node(host).damage());
        node(host).failover(FailoverTo.LATEST, true);
        try (RemoteDevice client = open(host)) {
            assertIntact(client);
        }
    }

    private boolean isRunning() {
        return nodes.values().stream().allMatch(node -> node.status().state() == State.RUNNING);
    }

    private static ByteBuffer marker(long offset) {
        return ByteBuffer.allocate(512).putLong(0, offset + 1);
    }

    private static void assertIntact(RemoteDevice client) throws BlockException {
        for (long offset = 0; offset < SIZE; offset += STEP) {
            ByteBuffer found = ByteBuffer.allocate(512);
            client.read(offset, found);
            assertEquals(marker(offset), found.clear());
        }
    }

    private void startPair() throws Exception {
        for (String host : new String[] {"a", "b"}) {
            try (FileDevice file =
                    FileDevice.create(FileOptions.of(image(host)), format.equals("raw") ? rawBytes : 0)) {
                if (format.equals("qcow2")) {
                    Qcow2Creator.create(new Gate(file), null, CreateOptions.of(SIZE));
                }
            }
            start(host);
        }
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
        try (RemoteDevice client = open("a")) {
            for (long offset = 0; offset < SIZE; offset += STEP) {
                client.write(offset, marker(offset), WriteFlag.NONE);
            }
            client.flush();
        }
    }

    @Override
    Disks disks(String host) {
        return new Disks(List.of(new Disks.Disk("", imageName.formatted(image(host)), format)));
    }

    private void truncate(String host) throws IOException {
        try (RandomAccessFile file = new RandomAccessFile(image(host).toFile(), "rw")) {
            file.setLength(KEPT);
        }
    }

    private Path image(String host) {
        return directory.resolve(host + ".img");
    }
}
