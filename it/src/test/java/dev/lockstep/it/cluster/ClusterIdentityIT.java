package dev.lockstep.it.cluster;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.node.NodeHost;
import dev.lockstep.it.Link;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Json;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.node.ObjectNode;

/// Hosts that meet another volume with the same name, a host that is too old, or a catalog of a later release.
@NeedsPeers
class ClusterIdentityIT {
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    @TempDir
    Path directory;

    @Test
    void a_deleted_volume_that_still_runs_cannot_reach_a_new_one_with_its_name() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "b");
                Link link = new Link(cluster.etcd.port())) {
            cluster.join(cluster.configure(
                    "a", 0, "key", ArbiterOptions.parse("etcd://127.0.0.1:" + link.port(), null, null, null)));
            VolumeStatus deleted = cluster.on("b").create("vm1", SIZE, 2);
            NodeHost away = (NodeHost) cluster.service("a").nodes();
            NodeHost second = (NodeHost) cluster.service("b").nodes();
            if (!"a".equals(deleted.primary())) {
                second.replica("vm1").orElseThrow().switchover("a");
            }
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 9);
            }
            String history = away.execute("vm1", "colo-status", Json.object())
                    .path("pairId")
                    .asString();
            cluster.join(cluster.configure("c", 0, "key", cluster.etcd.arbiterOptions()));
            link.cut();
            cluster.endLease("a");
            cluster.on("b").delete("vm1", false);
            VolumeStatus created = cluster.on("b").create("vm1", SIZE, 2);
            try (RemoteDevice disk = cluster.open("c", "vm1")) {
                write(disk, 1);
            }

            String stale = "vm1@" + deleted.id();
            assertRejected("has no volume", () -> second.execute(stale, "colo-status", Json.object()));
            await().atMost(TIMEOUT).untilAsserted(() -> {
                String status =
                        away.execute(stale, "colo-status", Json.object()).toString();
                assertTrue(status.contains("has no volume '%s'".formatted(stale)), status);
            });
            // The previous release names no ID.
            assertRejected("belongs to another volume", () -> second.execute("vm1", "colo-join", join(history)));

            link.join();
            cluster.awaitStored("vm1", Set.of("b", "c"));
            await().atMost(TIMEOUT).until(() -> away.serves("vm1@" + created.id(), SIZE));
            for (String host : List.of("a", "b", "c")) {
                try (RemoteDevice disk = cluster.open(host, "vm1")) {
                    assertWritten(disk, 1);
                }
            }
        }
    }

    private static ObjectNode join(String history) {
        ObjectNode join = Json.object()
                .put("session", history)
                .put("incarnation", history)
                .put("sync", "full")
                .put("force", true);
        join.putObject("identity")
                .put("pair", history)
                .put("generation", history)
                .put("epoch", 1)
                .putArray("ancestors");
        return join;
    }

    @Test
    void a_host_that_is_too_old_prevents_changes_and_starts() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a")) {
            String key = "lockstep/cluster/online/old";
            String _ = cluster.etcd.control("put %s {\"freeBytes\":0,\"failedVolumes\":[]}".formatted(key));
            assertRejected(
                    "old runs a release that is too old", () -> cluster.on("a").create("vm1", SIZE, 1));
            cluster.stop("a");
            assertRejected("Upgrade all hosts to 0.2.0-beta8 first", () -> cluster.start("a"));
            String _ = cluster.etcd.control("del " + key);
            cluster.start("a").awaitRegistered(TIMEOUT);
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 1);
        }
    }

    @Test
    void unknown_fields_survive_and_a_newer_format_is_rejected() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a")) {
            VolumeStatus _ = cluster.on("a").create("vm1", SIZE, 1);
            String key = "lockstep/cluster/catalog/settings";
            String settings = cluster.etcd
                    .control("get --print-value-only " + key)
                    .replace(" ", "")
                    .strip();
            String _ = cluster.etcd.control("put %s %s".formatted(key, settings.replace("{", "{\"later\":7,")));
            await().atMost(TIMEOUT)
                    .until(() -> cluster.service("a")
                            .store()
                            .view()
                            .catalog()
                            .get("settings")
                            .orElseThrow()
                            .contains("later"));
            TestCluster.setReplaceAfter(cluster.on("a"), Duration.ofSeconds(99));
            var rewritten = Json.parse(cluster.etcd.control("get --print-value-only " + key));
            assertEquals(7, rewritten.path("later").asInt());
            assertEquals(99, rewritten.path("replaceAfterSeconds").asInt());

            String _ = cluster.etcd.control("put lockstep/cluster/catalog/format 99");
            cluster.awaitAttention("a", "catalog has format 99");
            assertRejected(
                    "upgrade Lockstep on this host", () -> cluster.on("a").delete("vm1", false));
            cluster.stop("a");
            ClusterService restarted = cluster.start("a");
            cluster.awaitAttention("a", "catalog has format 99");
            try (RemoteDevice disk = cluster.open("a", "vm1")) {
                write(disk, 1);
            }
            assertFalse(restarted.store().view().isCurrent());
        }
    }
}
