package dev.lockstep.cli.demo;

import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import java.util.concurrent.locks.LockSupport;

/// Runs a pair through a crash, a failover, a resync and a switchover under a client, and verifies every byte.
final class Demo {
    static final long SIZE_DEFAULT_BYTES = 32L << 20;
    static final long SIZE_MIN_BYTES = 16L << 20;
    static final long SIZE_MAX_BYTES = 1L << 30;

    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(10);
    private static final Duration STATE_TIMEOUT = Duration.ofSeconds(60);
    private static final Duration POLL_INTERVAL = Duration.ofMillis(50);

    /// Makes every run use the same data.
    private static final long SEED = 20_250_916L;

    private final DemoStage stage;
    private final Random random = new Random(SEED);

    /// What the disks must contain.
    private final byte[] model;

    Demo(DemoStage stage, int sizeBytes) {
        this.stage = stage;
        this.model = new byte[sizeBytes];
    }

    void run() throws IOException, InterruptedException {
        createDisks();
        DemoStage.Started a = startNode("a", "b");
        DemoStage.Started b = startNode("b", "a");
        stage.print("a new pair has no primary, so promote a");
        stage.run("colo", "failover", "--monitor", address("a.mon"));
        awaitRunning();
        stage.print("a is the primary, and b is in sync");

        try (DemoClient client = new DemoClient(b.uri(), model, random)) {
            stage.print("a client on b writes; b forwards its requests to a: " + client.awaitProgress());
            stage.print(
                    "$ kill -9 %d   # the primary crashes".formatted(a.server().pid()));
            a.server().kill();
            stage.run("colo", "failover", "--monitor", address("b.mon"));
            stage.print("the client continues on the same connection: " + client.awaitProgress());

            a = startNode("a", "b");
            awaitRunning();
            stage.print("a is the secondary, and in sync again");
            stage.run("colo", "switchover", "--monitor", address("b.mon"));
            awaitRunning();
            stage.print("the client continues on the same connection: " + client.awaitProgress());
            client.finish();
            stage.print("the client has read all %d bytes back, and they are correct".formatted(model.length));
        }
        stage.run("colo", "status", "--monitor", address("a.mon"));
        stage.print("$ kill %d %d".formatted(a.server().pid(), b.server().pid()));
        a.server().terminate();
        b.server().terminate();
        verifyFile("a");
        verifyFile("b");
        stage.print("done: no request failed, and no acknowledged write was lost");
    }

    private void createDisks() throws IOException {
        random.nextBytes(model);
        Arrays.fill(model, model.length / 3, 2 * (model.length / 3), (byte) 0);
        Files.write(stage.file("a.raw"), model);
        Files.write(stage.file("b.raw"), new byte[model.length]);
        stage.print("two disks of %d bytes: %s contains data, %s is empty"
                .formatted(model.length, stage.file("a.raw"), stage.file("b.raw")));
    }

    private DemoStage.Started startNode(String host, String peer) throws IOException, InterruptedException {
        List<String> command = new ArrayList<>(List.of("colo", "node", "--name", "vm1", "--mode", "sync"));
        command.addAll(List.of("--disk", stage.file(host + ".raw").toString(), "-f", "raw"));
        command.addAll(List.of("--export", address(host + ".sock"), "--listen", address(host + ".repl")));
        command.addAll(List.of("--monitor", address(host + ".mon")));
        command.addAll(List.of("--peer", address(peer + ".repl"), "--peer-monitor", address(peer + ".mon")));
        // Both nodes share this host with the commands that are starting.
        command.addAll(List.of("--heartbeat-timeout", "10"));
        return stage.start(command.toArray(String[]::new));
    }

    private String address(String socket) {
        return "unix:" + stage.file(socket);
    }

    private void verifyFile(String host) throws IOException {
        Path disk = stage.file(host + ".raw");
        int wrong = Arrays.mismatch(model, Files.readAllBytes(disk));
        if (wrong >= 0) {
            throw new IOException("%s differs from what the client wrote at byte %d".formatted(disk, wrong));
        }
        stage.print("all %d bytes of %s are correct".formatted(model.length, disk));
    }

    /// Waits until both nodes are in sync.
    private void awaitRunning() throws IOException, InterruptedException {
        long deadline = System.nanoTime() + STATE_TIMEOUT.toNanos();
        for (String host : List.of("a", "b")) {
            try (QmpClient client = QmpClient.connect(
                    Address.parse(address(host + ".mon")), CONNECT_TIMEOUT, new QmpClient.Listener() {})) {
                for (String state = state(client); !state.equals(State.RUNNING.label()); state = state(client)) {
                    if (System.nanoTime() > deadline) {
                        throw new IOException("node %s is still %s, not running".formatted(host, state));
                    }
                    LockSupport.parkNanos(POLL_INTERVAL.toNanos());
                }
            }
        }
    }

    private static String state(QmpClient client) throws IOException, InterruptedException {
        return client.execute("colo-status", Json.object(), CONNECT_TIMEOUT)
                .path("state")
                .asText();
    }
}
