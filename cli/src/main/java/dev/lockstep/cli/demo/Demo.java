package dev.lockstep.cli.demo;

import dev.lockstep.block.text.Sizes;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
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
        stage.beginStep("Start a pair");
        createDisks();
        writeConfig("a", "b");
        writeConfig("b", "a");
        stage.print("a.pair and b.pair configure the nodes a and b for synchronous replication");
        DemoStage.Started a = startNode("a");
        DemoStage.Started b = startNode("b");
        stage.run("colo", "promote", "--config", config("a"));
        awaitRunning();
        stage.print("a is the primary, and b is in sync");

        stage.beginStep("Kill the primary while a client writes");
        try (DemoClient client = new DemoClient(b.uri(), model, random)) {
            stage.print("a client writes on b, which forwards its requests to a: " + client.awaitProgress());
            stage.print("$ kill -9 %d   # a crashes".formatted(a.server().pid()));
            a.server().kill();
            stage.run("colo", "failover", "--config", config("b"));
            stage.print("the client continues on the same connection: " + client.awaitProgress());

            stage.beginStep("Restart a, and make it the primary again");
            a = startNode("a");
            awaitRunning();
            stage.print("a is the secondary, and in sync again");
            stage.run("colo", "switchover", "--config", config("b"));
            awaitRunning();
            stage.print("the client continues on the same connection: " + client.awaitProgress());

            stage.beginStep("Verify every byte");
            client.finish();
            stage.print("the client has read all %s back, and they are correct".formatted(size()));
        }
        stage.print("$ kill %d %d   # both nodes stop"
                .formatted(a.server().pid(), b.server().pid()));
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
        stage.print("two disks of %s: a.raw contains data, and b.raw is empty".formatted(size()));
    }

    /// The heartbeat time-out is long because both nodes share this host with the commands that are starting.
    private void writeConfig(String host, String peer) throws IOException {
        Files.writeString(Path.of(config(host)), """
                name = vm1
                mode = sync
                disk = "%s"
                format = raw
                export = "%s"
                listen = "%s"
                monitor = "%s"
                peer = "%s"
                peer-monitor = "%s"
                heartbeat-timeout = 10
                """.formatted(
                        stage.file(host + ".raw"),
                        address(host + ".sock"),
                        address(host + ".repl"),
                        address(host + ".mon"),
                        address(peer + ".repl"),
                        address(peer + ".mon")));
    }

    private DemoStage.Started startNode(String host) throws IOException, InterruptedException {
        return stage.start("colo", "node", "--config", config(host));
    }

    private String config(String host) {
        return stage.file(host + ".pair").toString();
    }

    private String size() {
        return Sizes.human(model.length);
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
        stage.print("all %s of %s are correct".formatted(size(), disk));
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
                .asString();
    }
}
