package dev.lockstep.it.release;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.block.SoakSource;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.History;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Monitor;
import dev.lockstep.it.Releases;
import dev.lockstep.it.Tool;
import dev.lockstep.it.Writers;
import dev.lockstep.it.pair.Pair;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Upgrades a pair of the previous release, one node at a time, under a guest that must see no failure.
@NeedsPeers
class UpgradeIT {
    private static final long SEED = Seeds.get();
    private static final Duration TIMEOUT = Duration.ofMinutes(1);
    private static final int SIZE = 16 << 20;
    private static final String DURABLE = "--buffers %1$s.buffers --durable --checkpoint-every 2";

    @TempDir
    private Path directory;

    private final History history = new History();
    private final Random random = new Random(SEED);

    @SuppressWarnings("NullAway.Init")
    private Writers guest;

    @Test
    void a_colo_node_pair_with_durable_buffers_is_upgraded_under_a_guest() throws Exception {
        Path released = Releases.launcher(Releases.PREVIOUS);
        createDisks();
        try (Lockstep oldPrimary = Lockstep.start(released, node("a", "b"));
                Lockstep oldSecondary = Lockstep.start(released, node("b", "a"))) {
            promoteA();
            guest = attach(oldPrimary);
            awaitWrites();
            assertEquals(0, oldSecondary.terminate(), oldSecondary::toString);
            try (Lockstep secondary = Lockstep.start(node("b", "a"))) {
                awaitNodes();
                awaitWrites();
                assertEquals(0, oldPrimary.terminate(), oldPrimary::toString);
                try (Lockstep primary = Lockstep.start(node("a", "b"))) {
                    awaitNodes();
                    awaitWrites();
                    Tool.succeed("colo", "switchover", "--monitor", socket("a.mon"));
                    awaitNodes();
                    awaitWrites();
                    pause();
                    assertEquals(0, secondary.terminate(), secondary::toString);
                    assertEquals(0, primary.terminate(), primary::toString);
                }
            }
        }
        verify(directory.resolve("a.raw"));
        verify(directory.resolve("b.raw"));
    }

    /// The guest stays on node b, so its requests are forwarded whenever a is the primary.
    @ParameterizedTest
    @CsvSource("a, sync")
    @SoakSource({"b, sync", "a, checkpoint", "b, checkpoint"})
    void a_mixed_pair_forwards_requests_and_switches_over_in_both_directions(String releasedHost, String mode)
            throws Exception {
        createDisks();
        String options = "--heartbeat-timeout 20 " + (mode.equals("sync") ? "--mode sync" : DURABLE);
        try (Lockstep a = Lockstep.start(launcher("a", releasedHost), node("a", "b", options));
                Lockstep b = Lockstep.start(launcher("b", releasedHost), node("b", "a", options))) {
            promoteA();
            guest = attach(b);
            awaitWrites();
            for (String primary : List.of("a", "b")) {
                Tool.succeed("colo", "switchover", "--monitor", socket(primary + ".mon"));
                awaitNodes();
                awaitWrites();
            }
            pause();
            assertEquals(0, b.terminate(), b::toString);
            assertEquals(0, a.terminate(), a::toString);
        }
        verify(directory.resolve("a.raw"));
        verify(directory.resolve("b.raw"));
    }

    /// Each node must understand the lease and the grant that the other version stores in etcd.
    @ParameterizedTest
    @ValueSource(strings = "a")
    @SoakSource("b")
    void a_mixed_pair_fails_over_through_its_arbiter(String releasedHost) throws Exception {
        createDisks();
        try (Etcd etcd = new Etcd(directory)) {
            String options = "--heartbeat-timeout 3 --mode sync " + String.join(" ", etcd.options());
            try (Lockstep a = Lockstep.start(launcher("a", releasedHost), node("a", "b", options));
                    Lockstep b = Lockstep.start(launcher("b", releasedHost), node("b", "a", options))) {
                promoteA();
                guest = attach(b);
                awaitWrites();
                a.kill9();
                awaitWrites();
                try (Lockstep restarted = Lockstep.start(launcher("a", releasedHost), node("a", "b", options))) {
                    awaitNodes();
                    assertEquals(
                            "secondary",
                            Pair.status(socket("a.mon")).get("role").asString());
                    pause();
                    b.kill9();
                    guest = attach(restarted);
                    awaitWrites();
                    pause();
                    assertEquals(0, restarted.terminate(), restarted::toString);
                }
            }
        }
        verify(directory.resolve("a.raw"));
    }

    /// The guest's host is restarted, so it reconnects once. No step may copy to the second node after the upgrade.
    @Test
    @SoakOnly
    void a_released_pair_is_upgraded_and_gains_a_third_member() throws Exception {
        Path released = Releases.launcher(Releases.PREVIOUS);
        createDisks();
        Path third = Files.write(directory.resolve("c.raw"), new byte[SIZE]);
        try (Etcd etcd = new Etcd(directory)) {
            String options = "--heartbeat-timeout 20 --mode sync " + String.join(" ", etcd.options());
            try (Lockstep oldA = Lockstep.start(released, node("a", "b", options));
                    Lockstep oldB = Lockstep.start(released, node("b", "a", options))) {
                promoteA();
                guest = attach(oldA);
                awaitWrites();
                oldB.kill9();
                try (Lockstep b = Lockstep.start(node("b", "a", options))) {
                    awaitNodes();
                    assertEquals(0, oldA.terminate(), oldA::toString);
                    try (Lockstep a = Lockstep.start(node("a", "b", options))) {
                        awaitNodes();
                        awaitWrites();
                        addThird(options, a, b);
                    }
                }
            }
        }
        verify(third);
        for (String disk : List.of("a.raw", "b.raw")) {
            assertEquals(-1, Files.mismatch(third, directory.resolve(disk)), disk);
        }
    }

    private void addThird(String options, Lockstep a, Lockstep b) throws IOException {
        boolean isOnA = Pair.status(socket("a.mon")).get("role").asString().equals("primary");
        String primary = socket(isOnA ? "a.mon" : "b.mon");
        try (Monitor second = new Monitor(socket(isOnA ? "b.mon" : "a.mon"))) {
            String member = "c=%s,%s".formatted(socket("c.repl"), socket("c.mon"));
            Path config = Files.writeString(
                    directory.resolve("c.pair"), Tool.succeed("colo", "member", "add", member, "--monitor", primary));

            try (Lockstep c = Lockstep.start(
                    "colo node --name vm1 -f raw --disk %1$s.raw --export unix:%1$s.sock --config %2$s %3$s"
                            .formatted(directory.resolve("c"), config, options)
                            .split(" ", -1))) {
                Tool.succeed("colo", "status", "--wait", "--monitor", primary);
                assertEquals(3, Pair.status(primary).path("inSyncReplicas").asInt(), () -> "" + a + b + c);
                awaitWrites();
                assertEquals(
                        "running",
                        second.execute("colo-status", "{}").path("state").asString());
                assertEquals(
                        List.of(),
                        second.events().stream()
                                .filter(event ->
                                        event.at("/data/what").asString().equals("state"))
                                .toList());
                pause();
            }
        }
    }

    private static Path launcher(String host, String releasedHost) {
        return host.equals(releasedHost) ? Releases.launcher(Releases.PREVIOUS) : Lockstep.ROOT.resolve("lockstep");
    }

    private void createDisks() throws IOException {
        System.out.printf("-Dlockstep.seed=%d%n", SEED);
        for (String host : List.of("a", "b")) {
            Files.write(directory.resolve(host + ".raw"), new byte[SIZE]);
        }
    }

    private void promoteA() {
        Tool.succeed("colo", "failover", "--to", "latest", "--force", "--monitor", socket("a.mon"));
        awaitNodes();
    }

    private String[] node(String host, String peer) {
        return node(host, peer, DURABLE);
    }

    /// Returns a node's command line. In `options`, `%1$s` is the prefix of the node's files.
    private String[] node(String host, String peer, String options) {
        return ("colo node --name vm1 -f raw --disk %1$s.raw " + options
                        + " --export unix:%1$s.sock --listen unix:%1$s.repl --monitor unix:%1$s.mon"
                        + " --peer unix:%2$s.repl --peer-monitor unix:%2$s.mon")
                .formatted(directory.resolve(host), directory.resolve(peer))
                .split(" ");
    }

    private String socket(String name) {
        return "unix:" + directory.resolve(name);
    }

    private void awaitNodes() {
        for (String monitor : List.of(socket("a.mon"), socket("b.mon"))) {
            await().atMost(TIMEOUT)
                    .until(() -> Pair.status(monitor).get("state").asString().equals("running"));
        }
    }

    private void verify(Path disk) throws IOException {
        List<String> findings = History.verify(
                ByteBuffer.wrap(Files.readAllBytes(disk)), history, new History(), History.Cut.AT_THE_END);
        assertEquals(List.of(), findings.stream().limit(10).toList(), disk::toString);
    }

    private Writers attach(Lockstep primary) {
        RemoteOptions options = RemoteOptions.of(NbdUri.parse(primary.uri())).withReconnectDelay(TIMEOUT);
        return new Writers(options, random, history, SIZE).paced();
    }

    private void pause() {
        guest.stop();
        guest.close();
        assertEquals(List.of(), guest.failures());
    }

    private void awaitWrites() {
        int writes = history.size() + 60;
        await().atMost(TIMEOUT)
                .until(() -> history.size() >= writes || !guest.failures().isEmpty());
        assertEquals(List.of(), guest.failures());
    }
}
