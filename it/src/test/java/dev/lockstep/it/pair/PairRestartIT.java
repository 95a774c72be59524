package dev.lockstep.it.pair;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.it.Guest;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Tool;
import dev.lockstep.it.Writers;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Random;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Kills one or both nodes of a pair with automatic role selection at random times, including during a resync.
/// `-Dlockstep.seed=N` repeats a history, and `-Dlockstep.rounds=N` makes it longer.
@NeedsPeers
class PairRestartIT {
    private static final long SEED = Seeds.get();
    private static final List<List<String>> VICTIMS = List.of(List.of("a"), List.of("b"), List.of("a", "b"));
    private static final int ROUNDS = Rounds.of(VICTIMS.size());
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final int SIZE = 64 << 20;

    /// The guest writes below this offset.
    private static final int WRITTEN = 2 << 20;

    /// The offset of a marker that exists only on the secondary, so that a full resync can be detected.
    private static final int CANARY = 40 << 20;

    /// The log of a full resync. A marker cannot show that after a crash of the secondary, which repairs it.
    private static final String FULL_RESYNC = "syncing (full";

    @TempDir
    Path directory;

    private final Map<String, Lockstep> nodes = new HashMap<>();
    private final Random random = new Random(SEED);
    private final History history = new History();
    private String buffers = "ram";

    @AfterEach
    void endAll() {
        nodes.values().forEach(Lockstep::close);
    }

    @Test
    void the_pair_recovers_with_a_partial_resync_whichever_node_is_killed() throws Exception {
        startPair();
        assertTrue(node("a").toString().contains(FULL_RESYNC), () -> "" + nodes);
        for (int round = 0; round < ROUNDS; round++) {
            try (Writers _ = new Writers(node("a").uri(), random, history, WRITTEN)) {
                int writes = history.size() + random.nextInt(Rounds.isSoak() ? 2000 : 400);
                await().atMost(TIMEOUT).until(() -> history.size() >= writes);
                kill(VICTIMS.get(round % VICTIMS.size()));
            }
            awaitPair();
            verify();
        }
    }

    /// One node is killed at a random point of the resize, and the command is then repeated.
    @SoakOnly
    @Test
    void a_disk_grows_on_both_nodes_while_a_guest_writes_and_a_node_is_killed() throws Exception {
        buffers = directory.resolve("SIDE.buffers") + " --durable";
        startPair();
        long longer = SIZE + (10 << 20);

        try (Writers _ = new Writers(node("a").uri(), random, history, WRITTEN)) {
            Process asked = Lockstep.launch(
                    directory.resolve("asked"), "colo", "resize", "--monitor", at("a.mon"), "" + longer);
            boolean _ = asked.waitFor(random.nextInt(2_000), TimeUnit.MILLISECONDS);
            String victim = random.nextBoolean() ? "a" : "b";
            System.out.println("kill " + victim);
            node(victim).kill9();
            start(victim);
            int _ = asked.waitFor();
        }
        awaitPair();
        Tool.succeed("colo", "resize", "--monitor", primaryMonitor(), "" + longer);
        Guest.run(node("a").uri(), "write -P 7 %d 1M".formatted(SIZE + (5 << 20)));
        Tool.succeed("colo", "verify", "--monitor", primaryMonitor());
        for (String node : List.of("a", "b")) {
            try (RandomAccessFile disk = disk(node)) {
                assertEquals(longer, disk.length(), node);
                disk.seek(SIZE + (5 << 20));
                assertEquals(7, disk.read(), node);
            }
        }
    }

    @Test
    void a_crashed_primary_restarts_with_the_same_command_and_a_partial_resync() throws Exception {
        try (Pair pair = new Pair(directory, SIZE)) {
            pair.startSecondary();
            Lockstep first = pair.startPrimary("--auto-resync", "--sync", "full");
            Pair.awaitState(pair.primaryMonitor(), "running");
            first.kill9();
            try (RandomAccessFile disk = new RandomAccessFile(pair.secondaryDisk.toFile(), "rw")) {
                disk.seek(CANARY);
                disk.write(1);
                Lockstep again = pair.startPrimary("--auto-resync");
                try (Writers guest = new Writers(again.uri(), random, history, WRITTEN)) {
                    Pair.awaitState(pair.primaryMonitor(), "running");
                    guest.stop();
                    assertEquals(List.of(), guest.failures());
                }
                disk.seek(CANARY);
                assertEquals(1, disk.read(), "everything was copied");
            }
        }
    }

    private void startPair() throws IOException {
        System.out.printf("-Dlockstep.seed=%d%n", SEED);
        for (String node : List.of("a", "b")) {
            try (RandomAccessFile disk = disk(node)) {
                disk.setLength(SIZE);
            }
            start(node);
        }
        Tool.succeed("colo", "failover", "--to", "latest", "--force", "--monitor", at("a.mon"));
        awaitPair();
    }

    /// Kills one or both nodes, and sometimes again while they reconnect.
    private void kill(List<String> first) {
        for (List<String> victims = first; ; victims = VICTIMS.get(random.nextInt(VICTIMS.size()))) {
            System.out.println("kill " + victims);
            victims.forEach(node -> node(node).kill9());
            victims.forEach(this::start);
            if (random.nextBoolean()) {
                return;
            }
            String state = random.nextBoolean() ? "syncing" : "degraded";
            await().atMost(TIMEOUT)
                    .pollInterval(Duration.ofMillis(5))
                    .until(() -> List.of(state, "running").contains(state("a")));
        }
    }

    private void verify() throws IOException {
        Tool.succeed("colo", "checkpoint", "--monitor", primaryMonitor());
        for (String node : List.of("a", "b")) {
            byte[] written = new byte[WRITTEN];
            try (RandomAccessFile disk = disk(node)) {
                disk.readFully(written);
            }
            assertFalse(node(node).toString().contains(FULL_RESYNC), () -> "everything was copied: " + nodes);
            List<String> findings =
                    History.verify(ByteBuffer.wrap(written), history, new History(), History.Cut.AT_THE_END);
            assertEquals(List.of(), findings.stream().limit(10).toList(), node);
        }
    }

    private void awaitPair() {
        await().atMost(TIMEOUT)
                .untilAsserted(() ->
                        assertEquals(List.of("running", "running"), List.of(state("a"), state("b")), () -> "" + nodes));
    }

    /// A primary that was killed may hand over when it restarts.
    private String primaryMonitor() {
        return at(Pair.status(at("a.mon")).get("role").asString().equals("primary") ? "a.mon" : "b.mon");
    }

    private String state(String node) {
        return Pair.status(at(node + ".mon")).get("state").asString();
    }

    private void start(String node) {
        String peer = node.equals("a") ? "b" : "a";
        nodes.put(
                node,
                Lockstep.start(("colo node --name vm1 -f raw --checkpoint-every 5 --buffers %s"
                                + " --disk %s --listen %s --monitor %s --export %s --peer %s --peer-monitor %s "
                                + Pair.HEARTBEAT_TIMEOUT)
                        .formatted(
                                buffers.replace("SIDE", node),
                                directory.resolve(node),
                                at(node + ".target"),
                                at(node + ".mon"),
                                at(node + ".sock"),
                                at(peer + ".target"),
                                at(peer + ".mon"))
                        .split(" ")));
    }

    private Lockstep node(String name) {
        return Objects.requireNonNull(nodes.get(name));
    }

    private String at(String socket) {
        return "unix:" + directory.resolve(socket);
    }

    private RandomAccessFile disk(String node) {
        try {
            return new RandomAccessFile(directory.resolve(node).toFile(), "rw");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
