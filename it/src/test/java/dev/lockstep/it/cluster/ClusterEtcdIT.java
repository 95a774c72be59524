package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.etcd.EtcdHealth;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.it.Etcd;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.function.Predicate;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A cluster on an existing etcd with three members, TLS and a password.
@NeedsPeers
class ClusterEtcdIT {
    private static final Duration TIMEOUT = Duration.ofSeconds(90);
    private static final int CALLERS = 16;

    @TempDir
    private Path directory;

    @Test
    @Timeout(300)
    void the_status_shows_what_stops_etcd_and_its_clients_share_a_login() throws Exception {
        List<Etcd> members = Etcd.secured(directory, Etcd.Release.INSTALLED, 3);
        try {
            callersShareOneLogin(members.getFirst().arbiterOptions());
            try (TestCluster cluster = new TestCluster(directory, members.getFirst(), "a", "b")) {
                EtcdHealth healthy = awaitHealth(cluster, it -> it.spareMembers() == 1 && it.quotaBytes() > 0);
                assertTrue(healthy.writable() && healthy.sizeBytes() > 0, healthy::toString);
                assertTrue(healthy.summary().startsWith("3 of 3 members online, survives the loss of 1"));
                anAlarmIsAFault(cluster);

                members.get(2).close();
                cluster.awaitAttention("a", "does not respond, so etcd fails if it loses another member");
                awaitHealth(cluster, it -> it.writable() && it.spareMembers() == 0);
                members.get(1).close();
                awaitHealth(cluster, it -> !it.writable() && it.summary().contains("no majority"));
                members.get(0).close();
                awaitHealth(cluster, it -> it.summary().equals("no member responds"));
            }
        } finally {
            members.forEach(Etcd::close);
        }
    }

    private static void callersShareOneLogin(ArbiterOptions options) throws Exception {
        try (var client = dev.lockstep.colo.arbiter.Etcd.open(options, TIMEOUT);
                ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            Address member = options.members().getFirst();
            long before = logins(client.metrics(member));
            Callable<JsonNode> call = () -> client.call(member, "kv/range", key());
            for (Future<JsonNode> reply : threads.invokeAll(Collections.nCopies(CALLERS, call))) {
                assertTrue(reply.get().has("header"));
            }
            // A token expires after a second, so a busy machine may need another.
            long logins = logins(client.metrics(member)) - before;
            assertTrue(logins >= 1 && logins <= CALLERS / 4, logins + " logins");
        }
    }

    private static long logins(String metrics) {
        return metrics.lines()
                .filter(it -> it.startsWith("grpc_server_started_total{grpc_method=\"Authenticate\""))
                .mapToLong(it -> Long.parseLong(it.substring(it.lastIndexOf(' ') + 1)))
                .sum();
    }

    private static void anAlarmIsAFault(TestCluster cluster) throws Exception {
        var client = cluster.service("a").store().etcd();
        String member = client.call("kv/range", key()).at("/header/member_id").asString();
        JsonNode _ = client.call(
                "maintenance/alarm",
                Json.object().put("action", "ACTIVATE").put("alarm", "NOSPACE").put("memberID", member));
        awaitHealth(cluster, it -> !it.writable() && it.alarms().equals(List.of("NOSPACE")));
        await().atMost(TIMEOUT).untilAsserted(() -> {
            ClusterStatus status = cluster.on("b").status();
            assertTrue(String.valueOf(status.fault()).contains("etcdctl alarm disarm"), status::toString);
            assertFalse(status.attention().isEmpty());
            assertRejected("alarm NOSPACE", () -> cluster.on("a").drain("b", false, false));
        });

        String _ = cluster.etcd.control("--user=root:secret --dial-timeout=30s --command-timeout=30s alarm disarm");
        cluster.awaitHealthy("a");
        VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 2);
    }

    private static ObjectNode key() {
        return Json.object().put("key", dev.lockstep.colo.arbiter.Etcd.encode("lockstep/store"));
    }

    private static EtcdHealth awaitHealth(TestCluster cluster, Predicate<EtcdHealth> condition) {
        return await().atMost(TIMEOUT)
                .until(() -> Objects.requireNonNull(cluster.on("a").status().etcd()), condition);
    }
}
