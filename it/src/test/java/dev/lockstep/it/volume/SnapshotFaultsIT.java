package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.catalog.CatalogEdit;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.file.Path;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Snapshots and their schedules while hosts and etcd fail.
@NeedsPeers
class SnapshotFaultsIT {
    @TempDir
    Path directory;

    private static String other(String... excluded) {
        return Stream.of("a", "b", "c")
                .filter(it -> !List.of(excluded).contains(it))
                .findFirst()
                .orElseThrow();
    }

    private static ReplicaSnapshots replica(TestCluster cluster, String host) {
        return cluster.service(host).nodes().replica("vm1").orElseThrow().snapshots();
    }

    @Test
    void a_lost_host_leaves_no_attempt_and_stops_no_reader_and_no_schedule() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            VolumeStatus volume = cluster.on("a").create("vm1", SIZE, 2);
            String lost = Objects.requireNonNull(volume.primary());
            String outsider = other(TestCluster.members(volume).toArray(String[]::new));
            String heir = other(lost, outsider);
            TestSnapshots there = TestSnapshots.on(cluster, outsider);
            there.fill("vm1", 1, 1);
            var _ = there.create("vm1@one");
            there.fill("vm1", 2);
            ScheduleRequest everySecond = new ScheduleRequest(null, null, 1, 2, 0, 0, 0, 0, "UTC", null);
            var _ = cluster.on(outsider)
                    .call(ScheduleCalls.SET_SNAPSHOTS, new ScheduleCalls.SetSnapshots(everySecond, false));
            var _ = cluster.on(outsider).create("later", SIZE, 3);
            await().atMost(TIMEOUT).until(() -> !there.list("later").isEmpty());

            try (RemoteDevice reader = there.open("vm1@one")) {
                TestSnapshots.assertFilled(reader, 1, 1);
                cluster.crash(lost);
                TestSnapshots.assertFilled(reader, 1, 1);
            }
            cluster.endLease(lost);
            List<String> before = there.names("later");
            await().atMost(TIMEOUT).untilAsserted(() -> {
                List<String> now = there.names("later");
                assertTrue(now.size() == 2 && now.stream().noneMatch(before::contains), now::toString);
            });
            ScheduleStatus schedule = cluster.on(heir).status().schedules().getFirst();
            assertEquals(2, schedule.runs().size());
            var _ = cluster.on(heir)
                    .call(ScheduleCalls.REMOVE, new ScheduleCalls.Selection(Schedule.SNAPSHOT, null, null));
            cluster.awaitAttention(heir, "snapshots with fewer than 2 copies: vm1@one");

            var _ = cluster.start(lost);
            cluster.awaitHealthy(heir);
            there.awaitHolders("later", "a", "b", "c");
            assertTrue(there.names("vm1").contains("one"));
            CatalogStore store = cluster.service(heir).store();
            await().atMost(TIMEOUT)
                    .untilAsserted(() -> assertEquals(
                            List.of(),
                            store.view().catalog().entries("").keySet().stream()
                                    .filter(key -> key.contains("-snapshots/") || key.startsWith("schedule"))
                                    .toList()));
            assertEquals(
                    there.names("vm1").size(), replica(cluster, lost).list().size());
        }
    }

    @Test
    void the_last_copy_is_kept_and_a_lost_catalog_costs_no_snapshot() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            VolumeStatus volume = cluster.on("a").create("vm1", SIZE, 1);
            String first = Objects.requireNonNull(volume.primary());
            String second = other(first, "c");
            TestSnapshots on = TestSnapshots.on(cluster, second);
            Path backup = directory.resolve("etcd.backup");
            String _ = cluster.etcd.control("snapshot save " + backup);
            on.fill("vm1", 1, 1);
            SnapshotStatus one = on.create("vm1@one").getFirst();
            on.fill("vm1", 2);

            var _ = cluster.on("a").move("vm1", first, second, null);
            cluster.awaitStored("vm1", Set.of(second));
            on.assertFilled("vm1@one", 1, 1);

            // An attempt of a host that was killed after its replica had stored the snapshot.
            CatalogStore store = cluster.service(second).store();
            Nonce attempt = new Nonce(1, 2);
            String pending = "pending-snapshots/%s/%s".formatted(volume.id(), attempt);
            cluster.crash(first);
            var _ = store.update(_ -> new CatalogEdit().put(pending, "{\"host\": \"%s\"}".formatted(first)));
            ReplicaSnapshots replica = replica(cluster, second);
            replica.prepare(attempt);
            replica.hold(attempt);
            replica.cut(attempt);
            replica.awaitDurable(attempt);
            cluster.endLease(first);
            await().atMost(TIMEOUT).until(() -> replica.list().size() == 1);
            var _ = cluster.start(first);

            cluster.etcd.restore(backup);
            cluster.awaitAttention(second, "run `lockstep cluster recover`");
            assertRejected("etcd has lost data", () -> on.create("vm1@two"));
            assertRejected("etcd has lost data", () -> on.delete("vm1@one"));
            on.assertFilled("vm1@one", 1, 1);
            assertTrue(cluster.on(second).recover(false).restored());
            assertEquals(List.of("one"), on.names("vm1"));

            var _ = store.update(_ -> new CatalogEdit().delete("snapshots/%s/%s".formatted(volume.id(), one.id())));
            String recovered = "recovered-" + one.id().substring(0, 8);
            await().atMost(TIMEOUT).until(() -> on.names("vm1").equals(List.of(recovered)));
            on.assertFilled("vm1@" + recovered, 1, 1);
        }
    }
}
