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
import dev.lockstep.block.Ports;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.HostRecord;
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

/// Hosts that meet another volume with the same name, or a catalog of a later release.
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
            cluster.on("b").delete("vm1");
            // A host that has published no version runs the previous release.
            CatalogStore store = cluster.service("b").store();
            HostRecord older = new HostRecord(
                    "old", "", "127.0.0.1:" + Ports.free(), "127.0.0.1:" + Ports.free(), 0, HostRecord.Mode.DRAINED);
            ClusterView _ = store.update(_ -> new CatalogEdit().put(older));
            assertRejected("needs a newer release on old", () -> cluster.on("b").create("vm1", SIZE, 2));
            ClusterView _ = store.update(_ -> new CatalogEdit().delete("hosts/old"));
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
                    "upgrade Lockstep on this host", () -> cluster.on("a").delete("vm1"));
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
