package dev.lockstep.it.member;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.SoakSource;
import dev.lockstep.colo.arbiter.Arbiter;
import dev.lockstep.colo.arbiter.ArbiterClient;
import dev.lockstep.colo.arbiter.EtcdArbiter;
import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.it.Etcd;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Tool;
import dev.lockstep.it.pair.Pair;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;
import tools.jackson.databind.JsonNode;

/// Tests a pair that uses etcd as its failover arbiter. [PairSituationsIT] covers host and network faults.
@NeedsRoot
class ArbiterIT {
    private static final long SEED = Seeds.get();
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private static final int SIZE = 16 << 20;

    private static final int RACES = 50;

    @TempDir
    Path directory;

    private Etcd etcd;

    @BeforeEach
    void startEtcd() {
        etcd = new Etcd(directory);
    }

    @AfterEach
    void stopEtcd() {
        etcd.close();
    }

    /// One node of the pair.
    private final class Host implements AutoCloseable {
        final String name;
        final int targetPort = Ports.free();
        final int monitorPort = Ports.free();

        @SuppressWarnings("NullAway.Init")
        Lockstep node;

        Host(String name) throws IOException {
            this.name = name;
            try (RandomAccessFile disk = new RandomAccessFile(disk().toFile(), "rw")) {
                disk.setLength(SIZE);
            }
        }

        void start(Host peer, String... more) {
            String command = ("colo node --name vm1 -f raw --checkpoint-every 5 --buffers ram --disk %s"
                            + " --export unix:%s --listen 127.0.0.1:%d --monitor %s"
                            + " --peer 127.0.0.1:%d --peer-monitor 127.0.0.1:%d --heartbeat-timeout 3")
                    .formatted(
                            disk(),
                            directory.resolve(name + ".sock"),
                            targetPort,
                            address(),
                            peer.targetPort,
                            peer.monitorPort);
            List<String> whole = new ArrayList<>(List.of(command.split(" ")));
            whole.addAll(etcd.options());
            whole.addAll(List.of(more));
            node = Lockstep.start(whole.toArray(String[]::new));
        }

        Path disk() {
            return directory.resolve(name + ".raw");
        }

        String address() {
            return "127.0.0.1:" + monitorPort;
        }

        boolean is(String role, String state) {
            JsonNode status = Pair.status(address());
            return status.get("role").asString().equals(role)
                    && status.get("state").asString().equals(state);
        }

        void awaitPrimary() {
            await().atMost(TIMEOUT).until(() -> is("primary", "degraded"));
        }

        @Override
        public void close() {
            node.close();
        }
    }

    private static void awaitPair(Host primary, Host secondary) {
        await().atMost(TIMEOUT).until(() -> primary.is("primary", "running") && secondary.is("secondary", "running"));
    }

    @ParameterizedTest
    @EnumSource(names = "INSTALLED")
    @SoakSource("DEBIAN_13")
    void the_arbiter_authenticates_to_etcd_with_a_certificate_and_a_password(Etcd.Release release) throws Exception {
        etcd.close();
        etcd = Etcd.secured(Files.createDirectory(directory.resolve("secured")), release, 1)
                .getFirst();
        try (Host a = new Host("a");
                Host b = new Host("b")) {
            a.start(b);
            b.start(a);
            Tool.succeed("colo", "failover", "--to", "latest", "--force", "--monitor", a.address());
            awaitPair(a, b);
            a.node.kill9();
            b.awaitPrimary();
        }
    }

    @Test
    void a_host_that_cannot_be_fenced_is_not_replaced() throws Exception {
        try (Host a = new Host("a");
                Host b = new Host("b")) {
            Path fenced = directory.resolve("fenced");
            a.start(b);
            b.start(a, "--fence", "test -e " + fenced, "--fence-delay", "0.5", "--on-promote", reportingHook());
            Tool.succeed("colo", "failover", "--to", "latest", "--force", "--monitor", a.address());
            awaitPair(a, b);
            a.node.kill9();
            String reason = "because the fence command did not fence the primary: exit status 1";
            await().atMost(TIMEOUT)
                    .until(() ->
                            Pair.status(b.address()).get("error").asString().contains(reason));
            assertTrue(b.is("secondary", "degraded"), b.node::toString);
            Files.createFile(fenced);
            b.awaitPrimary();
            assertEquals("failover failure no yes", awaitHook());
        }
    }

    @Test
    void a_node_that_is_restarted_after_a_crash_is_not_fenced() throws Exception {
        try (Host a = new Host("a");
                Host b = new Host("b")) {
            startFencedPair(a, b);
            a.node.kill9();
            await().atMost(TIMEOUT).until(() -> b.node.toString().contains("for its node to restart"));
            a.start(b);
            assertTrue(awaitHook().endsWith(" no no"), b.node::toString);
            assertFalse(Files.exists(directory.resolve("fenced")));
        }
    }

    @Test
    void a_planned_stop_does_not_fence_even_if_its_handover_fails() throws Exception {
        try (Host a = new Host("a");
                Host b = new Host("b")) {
            startFencedPair(a, b);
            etcd.close();
            Lockstep.succeed("ctl", "--monitor", a.address(), "quit");
            await().atMost(TIMEOUT).until(() -> !a.node.isAlive());
            etcd.restart();
            assertEquals("failover stop yes no", awaitHook());
            assertFalse(Files.exists(directory.resolve("fenced")));
        }
    }

    private void startFencedPair(Host a, Host b) {
        a.start(b);
        b.start(
                a,
                "--fence",
                "touch " + directory.resolve("fenced"),
                "--fence-delay",
                "50",
                "--on-promote",
                reportingHook());
        Tool.succeed("colo", "promote", "--monitor", a.address());
        awaitPair(a, b);
    }

    private String reportingHook() {
        return "echo $LOCKSTEP_CAUSE $LOCKSTEP_TRIGGER $LOCKSTEP_PLANNED $LOCKSTEP_FENCED >>"
                + directory.resolve("hook");
    }

    /// Returns the line that the first run of [#reportingHook] wrote.
    private String awaitHook() {
        return await().atMost(TIMEOUT)
                .ignoreExceptions()
                .until(() -> Files.readAllLines(directory.resolve("hook")).getFirst(), _ -> true);
    }

    @Test
    void only_one_of_two_concurrent_claims_is_granted() throws Exception {
        Identity history = Identity.first(new Nonce(SEED, 0));
        try (Arbiter one = arbiter();
                Arbiter other = arbiter();
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (int epoch = 1; epoch <= RACES; epoch++) {
                Identity shared = history.branch(new Nonce(SEED, epoch)).at(epoch);
                var first = threads.submit(() -> isGranted(one, shared, Role.PRIMARY));
                var second = threads.submit(() -> isGranted(other, shared, Role.SECONDARY));
                assertNotEquals(first.get(), second.get(), "epoch " + epoch);
                assertEquals(first.get(), isGranted(one, shared, Role.PRIMARY));
            }
        }
    }

    private Arbiter arbiter() throws IOException {
        return new EtcdArbiter(new ArbiterClient(etcd.arbiterOptions()));
    }

    private static boolean isGranted(Arbiter arbiter, Identity shared, Role role)
            throws IOException, InterruptedException {
        try {
            arbiter.grant(new Claim(shared, role, Claim.Terms.UNLESS_TAKEN, Optional.empty()));
            return true;
        } catch (Arbiter.Refusal _) {
            return false;
        }
    }
}
