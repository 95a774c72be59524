package dev.lockstep.colo.node;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.LongStream;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests what a resync has to copy, as the primary's write-intent bitmap records it.
@Slow
class ResyncTest {
    private static final int SIZE = 48 << 20;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    /// At this rate, a resync takes one step of 1 MiB each time that the rate is set.
    private static final long STEPWISE = 1;

    @TempDir
    Path directory;

    private final Map<String, ReplicaNode> nodes = new HashMap<>();

    /// The length of the writes to either disk, by offset.
    private final Map<Long, Integer> writes = new ConcurrentHashMap<>();

    @BeforeEach
    void startPair() throws Exception {
        byte[] data = new byte[SIZE];
        new Random(Seeds.get()).nextBytes(data);
        Files.write(disk("a"), data);
        Files.write(disk("b"), new byte[SIZE]);
        start("a", 0);
        start("b", 0);
        node("a").failover(FailoverTo.LATEST, false);
        awaitRunning();
    }

    @AfterEach
    void crashAll() throws IOException {
        for (ReplicaNode node : nodes.values()) {
            node.crash();
        }
    }

    @Test
    void the_resync_of_a_replaced_disk_resumes_after_a_crash_of_either_node() throws Exception {
        setRate("a", STEPWISE);
        crash("b");
        Files.move(
                Files.write(directory.resolve("new"), new byte[SIZE]), disk("b"), StandardCopyOption.REPLACE_EXISTING);
        start("b", 0);
        assertEquals(SIZE, awaitResync());
        assertThrows(QmpException.class, () -> setRate("b", 0));

        long left = copyPast(1);
        crash("b");
        await().atMost(TIMEOUT).until(() -> node("a").status().state() == State.DEGRADED);
        try (RemoteDevice client = client()) {
            write(client, 0);
        }
        start("b", 0);
        assertTrue(awaitResync() <= left + (64 << 10), "the rest and the guest's write");

        left = copyPast(markedRegions().get(1) + 1);
        crash("a");
        start("a", STEPWISE);
        assertEquals(
                STEPWISE,
                node("a")
                        .execute("colo-query-resync-rate", Json.object())
                        .path("rate")
                        .asLong());
        assertTrue(awaitResync() <= left);

        setRate("a", 0);
        awaitRunning();
        assertEquals(-1, Files.mismatch(disk("a"), disk("b")));
    }

    @Test
    void a_restored_disk_receives_only_the_blocks_whose_checksums_differ() throws Exception {
        crash("b");
        byte[] restored = Files.readAllBytes(disk("a"));
        restored[5000]++;
        restored[SIZE - 1]++;
        Files.move(Files.write(directory.resolve("new"), restored), disk("b"), StandardCopyOption.REPLACE_EXISTING);
        writes.clear();
        start("b", 0);
        // Nothing proves that the blocks that differ are former data of this pair.
        await().atMost(TIMEOUT)
                .untilAsserted(() -> assertDoesNotThrow(() -> node("a").resync(/* force= */ true)));
        awaitRunning();
        assertEquals(-1, Files.mismatch(disk("a"), disk("b")));
        assertEquals(Map.of(4096L, 4096, SIZE - 4096L, 4096), writes);
    }

    @Test
    void a_running_pair_clears_its_bitmap_without_a_flush_of_the_guest_and_a_degraded_one_does_not() throws Exception {
        try (RemoteDevice client = client()) {
            for (int offset = 0; offset < SIZE; offset += WriteIntentFile.REGION_BYTES) {
                write(client, offset);
            }
            await().atMost(TIMEOUT).until(() -> markedRegions().isEmpty());

            crash("b");
            node("a").goAlone();
            write(client, WriteIntentFile.REGION_BYTES);
            client.flush();
            await().during(Duration.ofSeconds(1))
                    .atMost(TIMEOUT)
                    .untilAsserted(() -> assertTrue(markedRegions().contains(1L)));
        }
    }

    /// Lets the resync copy until the bitmap has no mark below a region, and returns the bytes that are still marked.
    private long copyPast(long region) throws IOException {
        await().atMost(TIMEOUT).until(() -> {
            if (progress().copiedBytes() < progress().totalBytes() / 2) {
                setRate("a", STEPWISE);
            }
            return markedRegions().getFirst() >= region;
        });
        return (long) markedRegions().size() * WriteIntentFile.REGION_BYTES;
    }

    /// Waits until a resync has taken its first step, and returns how many bytes it has to copy.
    private long awaitResync() {
        await().atMost(TIMEOUT)
                .until(() -> node("a").status().sync() != null && progress().copiedBytes() > 0);
        return progress().totalBytes();
    }

    private Status.SyncProgress progress() {
        return Objects.requireNonNull(node("a").status().sync());
    }

    /// Returns the marks that the primary would find after a crash.
    private List<Long> markedRegions() throws IOException {
        Path copy = Files.copy(
                directory.resolve("a.state.regions"), directory.resolve("copy"), StandardCopyOption.REPLACE_EXISTING);
        try (WriteIntentFile log = WriteIntentFile.open(copy, SIZE)) {
            return LongStream.range(0, log.regions())
                    .filter(it -> log.nextMarked(it) == it)
                    .boxed()
                    .toList();
        }
    }

    private void setRate(String host, long rate) throws IOException, InterruptedException {
        node(host).execute("colo-set-resync-rate", Json.object().put("rate", rate));
    }

    private void start(String host, long rate) throws Exception {
        String other = host.equals("a") ? "b" : "a";
        nodes.put(
                host,
                ReplicaNode.start(NodeOptions.builder("vm1", Disks.lone(disk(host), "raw"))
                        .mode(Mode.SYNC)
                        .state(directory.resolve(host + ".state"))
                        .export(socket(host, "guest"))
                        .listen(socket(host, "target"))
                        .monitor(socket(host, "monitor"))
                        .peer(socket(other, "target"), socket(other, "monitor"))
                        .heartbeatTimeout(TIMEOUT)
                        .ioTimeout(TIMEOUT)
                        .resyncRate(rate)
                        .clearInterval(Duration.ofMillis(200))
                        .diskDecorator(this::recordWrites)
                        .build()));
    }

    private Gate recordWrites(Gate disk) {
        return new Gate(new FilterDevice(disk) {
            @Override
            public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
                writes.put(offset, source.remaining());
                super.write(offset, source, flags);
            }

            @Override
            public boolean writeNow(long offset, ByteBuffer source) {
                return false;
            }
        });
    }

    private void awaitRunning() {
        await().atMost(TIMEOUT)
                .until(() -> nodes.values().stream().allMatch(it -> it.status().state() == State.RUNNING));
    }

    private void crash(String host) throws IOException {
        Objects.requireNonNull(nodes.remove(host)).crash();
    }

    private ReplicaNode node(String host) {
        return Objects.requireNonNull(nodes.get(host));
    }

    private RemoteDevice client() throws IOException {
        return RemoteDevice.open(RemoteOptions.of(node("a").guestExports().getFirst()));
    }

    private static void write(RemoteDevice client, long offset) throws IOException {
        client.write(offset, ByteBuffer.allocate(512).put(0, (byte) 1), WriteFlag.NONE);
    }

    private Path disk(String host) {
        return directory.resolve(host + ".raw");
    }

    private Address socket(String host, String name) {
        return new Address.Unix(directory.resolve(host + "." + name));
    }
}
