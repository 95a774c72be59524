package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.members;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.it.Link;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Commands that directly follow a change, while a host's knowledge of it is held back.
@NeedsPeers
class ClusterRacesIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    /// Returns a link to etcd that discards the responses to one method while `discards` is set.
    private static Link discarding(TestCluster cluster, String method, AtomicBoolean discards) {
        return new Link(cluster.etcd.port(), () -> {
            AtomicBoolean called = new AtomicBoolean();
            return (toEtcd, data) -> {
                String text = new String(data, StandardCharsets.ISO_8859_1);
                if (toEtcd && text.startsWith("POST ")) {
                    called.set(text.startsWith("POST /v3/" + method));
                }
                return !toEtcd && called.get() && discards.get() ? new byte[0] : data;
            };
        });
    }

    private static HostConfig behind(Link link, TestCluster cluster, String host) {
        return cluster.configure(
                host, 0, "key", ArbiterOptions.parse("etcd://127.0.0.1:" + link.port(), null, null, null));
    }

    @Test
    void the_recovery_that_the_status_advises_is_accepted_at_once() throws Exception {
        Semaphore resume = new Semaphore(0);
        try (TestCluster cluster = new TestCluster(directory, "a")) {
            cluster.stop("a");
            String _ = cluster.etcd.control("del lockstep/ --prefix");
            Path unmounted = Files.move(cluster.pool("a"), directory.resolve("unmounted"));
            ClusterService a = cluster.start("a");
            AtomicBoolean paused = new AtomicBoolean();
            // This pauses the pool's thread directly after it has put the saved catalog into the view.
            a.store().onChange(() -> {
                if (!Thread.currentThread().isVirtual() && !paused.getAndSet(true)) {
                    resume.acquireUninterruptibly();
                }
            });
            Files.move(unmounted, cluster.pool("a"));
            try {
                await().atMost(TIMEOUT).untilTrue(paused);
                cluster.awaitAttention("a", "run `lockstep cluster recover");
                assertEquals(new ClusterCalls.Recovery(true, 1, 0), a.client().recover(false));
            } finally {
                resume.release();
            }
        }
    }

    @Test
    void commands_do_not_decide_on_stale_leases() throws Exception {
        AtomicBoolean deaf = new AtomicBoolean();
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "b");
                Link link = discarding(cluster, "watch", deaf)) {
            cluster.join(behind(link, cluster, "a"));
            ClusterClient client = cluster.on("a");
            VolumeStatus _ = client.create("vm1", SIZE, 2);

            deaf.set(true);
            cluster.stop("b");
            assertFalse(cluster.service("a").store().refresh().online().containsKey("b"));
            deaf.set(false);

            ClusterService _ = cluster.start("b");
            cluster.awaitHealthy("a");
            // The lease of b outlasts the crash.
            cluster.crash("b");
            assertRejected("only current copy", () -> client.remove("a", true));
            assertRejected("would have 0 of its 2 replicas", () -> client.drain("a", false, false));
        }
    }

    @Test
    void a_volume_is_created_while_a_host_that_has_joined_awaits_its_lease() throws Exception {
        AtomicBoolean withheld = new AtomicBoolean(true);
        try (TestCluster cluster = new TestCluster(directory, "a");
                Link link = discarding(cluster, "lease/grant", withheld);
                ExecutorService commands = Executors.newVirtualThreadPerTaskExecutor()) {
            ClusterService _ = cluster.start(behind(link, cluster, "b"));
            cluster.awaitAttention("a", "host b responds, but has no lease");
            assertFalse(cluster.on("a").status().hosts().getLast().leased());

            Future<VolumeStatus> created = commands.submit(() -> cluster.on("a").create("vm1", SIZE, 2));
            // The request whose response was discarded has to time out first.
            withheld.set(false);

            assertEquals(Set.of("a", "b"), members(created.get()));
            assertTrue(cluster.on("a").status().hosts().getLast().leased());
        }
    }

    @Test
    void a_command_waits_until_its_own_host_has_joined() throws Exception {
        try (TestCluster cluster = new TestCluster(directory);
                Link link = new Link(cluster.etcd.port());
                ExecutorService commands = Executors.newVirtualThreadPerTaskExecutor()) {
            link.cut();
            ClusterService a = cluster.start(behind(link, cluster, "a"));
            Future<VolumeStatus> created = commands.submit(() -> a.client().create("vm1", SIZE, 1));
            link.join();
            assertEquals("a", created.get().primary());
        }
    }

    @Test
    void a_removed_host_joins_again_while_its_service_runs() throws Exception {
        try (TestCluster cluster = new TestCluster(directory, "a", "b")) {
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 2);
            cluster.stop("b");
            cluster.awaitAttention("a", "run `lockstep cluster remove b --force`");
            cluster.on("a").remove("b", true);
            ClusterService b = cluster.start("b");
            cluster.awaitAttention("b", "empty the pool " + cluster.pool("b"));

            Files.move(cluster.pool("b"), directory.resolve("emptied"));
            ClusterSetup.prepare(cluster.config("b"));

            b.awaitRegistered(TIMEOUT);
            VolumeStatus _ = cluster.awaitVolume("b", "vm1", VolumeStatus::settled);
        }
    }
}
