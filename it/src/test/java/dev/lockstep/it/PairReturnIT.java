package dev.lockstep.it;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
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
class PairReturnIT {
    private static final long SEED = Seeds.get();
    private static final int ROUNDS = Rounds.of("lockstep.rounds", 2);
    private static final Duration SOON = Duration.ofMinutes(1);
    private static final int SIZE = 64 << 20;

    /// The guest writes below this offset.
    private static final int WRITTEN = 2 << 20;

    /// The offset of a marker that exists only on the secondary, so that a full resync can be detected.
    private static final int CANARY = 40 << 20;

    @TempDir
    Path folder;

    private final Map<String, Lockstep> sides = new HashMap<>();
    private final Random random = new Random(SEED);
    private final History history = new History();
    private String buffers = "ram";

    @AfterEach
    void endAll() {
        sides.values().forEach(Lockstep::close);
    }

    @Test
    void the_pair_recovers_with_a_partial_resync_whichever_node_is_killed() throws Exception {
        startPair();
        try (RandomAccessFile disk = disk("b")) {
            disk.seek(CANARY);
            disk.write(1);
        }
        for (int round = 0; round < ROUNDS; round++) {
            try (Writers _ = new Writers(side("a").uri(), random, history, WRITTEN)) {
                int writes = history.size() + random.nextInt(2000);
                await().atMost(SOON).until(() -> history.size() >= writes);
                kill();
            }
            awaitPair();
            judge();
        }
    }

    /// One node is killed at a random point of the resize, and the command is then repeated.
    @Test
    void a_disk_grows_on_both_nodes_while_a_guest_writes_and_a_node_is_killed() throws Exception {
        buffers = folder.resolve("SIDE.buffers") + " --durable";
        startPair();
        long longer = SIZE + (10 << 20);
        String[] resize = {"colo", "resize", "--monitor", at("a.mon"), "" + longer};
        try (Writers _ = new Writers(side("a").uri(), random, history, WRITTEN)) {
            Process asked = Lockstep.launch(folder.resolve("asked"), resize);
            boolean _ = asked.waitFor(random.nextInt(2_000), TimeUnit.MILLISECONDS);
            String victim = random.nextBoolean() ? "a" : "b";
            System.out.println("kill " + victim);
            side(victim).kill9();
            start(victim);
            int _ = asked.waitFor();
        }
        await().atMost(SOON).until(() -> List.of(state("a"), state("b")).equals(List.of("running", "running")));
        Lockstep.succeed(resize);
        Guest.run(side("a").uri(), "write -P 7 %d 1M".formatted(SIZE + (5 << 20)));
        Lockstep.succeed("colo", "verify", "--monitor", at("a.mon"));
        for (String side : List.of("a", "b")) {
            try (RandomAccessFile disk = disk(side)) {
                assertEquals(longer, disk.length(), side);
                disk.seek(SIZE + (5 << 20));
                assertEquals(7, disk.read(), side);
            }
        }
    }

    @Test
    void a_crashed_primary_restarts_with_the_same_command_and_a_partial_resync() throws Exception {
        try (Pair pair = new Pair(folder, SIZE)) {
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
        for (String side : List.of("a", "b")) {
            try (RandomAccessFile disk = disk(side)) {
                disk.setLength(SIZE);
            }
            start(side);
        }
        Lockstep.succeed("colo", "failover", "--to", "latest", "--force", "--monitor", at("a.mon"));
        awaitPair();
    }

    /// Kills one or both nodes, and sometimes again while they reconnect.
    private void kill() {
        List<List<String>> choices = List.of(List.of("a"), List.of("b"), List.of("a", "b"));
        do {
            List<String> victims = choices.get(random.nextInt(choices.size()));
            System.out.println("kill " + victims);
            victims.forEach(side -> side(side).kill9());
            victims.forEach(this::start);
            if (random.nextBoolean()) {
                return;
            }
            String state = random.nextBoolean() ? "syncing" : "degraded";
            await().atMost(SOON)
                    .pollInterval(Duration.ofMillis(5))
                    .until(() -> List.of(state, "running").contains(state("a")));
        } while (true);
    }

    private void judge() throws IOException {
        Lockstep.succeed("colo", "checkpoint", "--monitor", at("a.mon"));
        for (String side : List.of("a", "b")) {
            byte[] written = new byte[WRITTEN];
            try (RandomAccessFile disk = disk(side)) {
                disk.readFully(written);
                disk.seek(CANARY);
                assertEquals(side.equals("b") ? 1 : 0, disk.read(), "everything was copied");
            }
            List<String> findings =
                    History.judge(ByteBuffer.wrap(written), history, new History(), History.Cut.AT_THE_END);
            assertEquals(List.of(), findings.stream().limit(10).toList(), side);
        }
    }

    private void awaitPair() {
        await().atMost(SOON).untilAsserted(() -> assertEquals("running", state("a"), () -> "" + sides));
    }

    private String state(String side) {
        return Pair.status(at(side + ".mon")).get("state").asText();
    }

    private void start(String side) {
        String peer = side.equals("a") ? "b" : "a";
        sides.put(
                side,
                Lockstep.start(("colo node --name vm1 -f raw --checkpoint-every 5 --buffers %s"
                                + " --disk %s --listen %s --monitor %s --export %s --peer %s --peer-monitor %s")
                        .formatted(
                                buffers.replace("SIDE", side),
                                folder.resolve(side),
                                at(side + ".target"),
                                at(side + ".mon"),
                                at(side + ".sock"),
                                at(peer + ".target"),
                                at(peer + ".mon"))
                        .split(" ")));
    }

    private Lockstep side(String name) {
        return Objects.requireNonNull(sides.get(name));
    }

    private String at(String socket) {
        return "unix:" + folder.resolve(socket);
    }

    private RandomAccessFile disk(String side) {
        try {
            return new RandomAccessFile(folder.resolve(side).toFile(), "rw");
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
