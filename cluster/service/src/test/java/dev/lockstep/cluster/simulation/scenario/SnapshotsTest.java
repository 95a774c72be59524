package dev.lockstep.cluster.simulation.scenario;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// The limits and pins of snapshots, and reverts in full pools.
class SnapshotsTest {
    private static void take(VolumeSite cluster, String name) throws IOException, InterruptedException {
        var _ = cluster.on("alpha")
                .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@" + name), false, false, false));
    }

    private static SnapshotCalls.Delete named(String name) {
        return new SnapshotCalls.Delete("vm1@" + name, false);
    }

    private static List<String> names(ClusterClient client) throws IOException, InterruptedException {
        return Stream.of(client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing("vm1", false)))
                .map(SnapshotStatus::name)
                .toList();
    }

    private static void write(VolumeSite cluster, int block) throws IOException, InterruptedException {
        try (BlockDevice disk = cluster.open("alpha")) {
            VolumeSite.write(disk, block);
        }
    }

    @ParameterizedTest
    @CsvSource({"2, 0", "0, 8192"})
    void a_limit_rejects_snapshots_and_no_write(long count, long bytes) throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            ClusterClient client = cluster.on("bravo");
            var _ = client.call(SnapshotCalls.LIMIT, new SnapshotCalls.Limit("vm1", count, bytes));
            take(cluster, "a");
            write(cluster, 2);
            take(cluster, "b");
            write(cluster, 3);
            VolumeSite.assertRejected("`lockstep snapshot limit vm1`", () -> take(cluster, "c"));
            var _ = VolumeSite.await(
                    client::status,
                    it -> !it.needsAttention() && it.problems().toString().contains("no more snapshots are taken"));
            write(cluster, 3);
            var _ = client.call(SnapshotCalls.DELETE, named("a"));
            assertEquals(List.of(), client.status().attention());
            assertEquals(List.of(), client.volume("vm1").notes());
            take(cluster, "c");

            write(cluster, 4);
            var _ = client.call(
                    ScheduleCalls.SET_SNAPSHOTS,
                    new ScheduleCalls.SetSnapshots(
                            new ScheduleRequest("vm1", null, 20, 2, 0, 0, 0, 0, "UTC", null), false));
            var _ = VolumeSite.await(
                    () -> client.status().attention(),
                    all -> all.stream().anyMatch(it -> it.startsWith("volume vm1: no more snapshots")));
        });
    }

    @Test
    void a_pinned_snapshot_outlasts_its_schedule() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            ClusterClient client = cluster.on("bravo");
            var _ = client.call(
                    ScheduleCalls.SET_SNAPSHOTS,
                    new ScheduleCalls.SetSnapshots(
                            new ScheduleRequest("vm1", null, 20, 2, 0, 0, 0, 0, "UTC", null), false));
            String first =
                    VolumeSite.await(() -> names(client), it -> !it.isEmpty()).getFirst();
            var _ = client.call(SnapshotCalls.PIN, named(first));
            Time.sleep(Duration.ofSeconds(90));
            VolumeSite.assertRejected("snapshot unpin", () -> client.call(SnapshotCalls.DELETE, named(first)));
            var _ = client.call(SnapshotCalls.UNPIN, named(first));
            var _ = VolumeSite.await(() -> names(client), it -> !it.contains(first));
        });
    }

    @Test
    void a_revert_that_is_interrupted_during_its_checks_keeps_later_writes() throws IOException {
        VolumeSite.run(3, cluster -> {
            SimulatedHost slow = cluster.site().host(cluster.create(3).getLast());
            take(cluster, "before");
            slow.setDisk(SimulatedPool.Condition.HUNG);
            try (ClusterClient client = cluster.on("alpha")) {
                SnapshotCalls.Revert revert = new SnapshotCalls.Revert("vm1@before", false, false, null);
                VolumeSite.assertRejected(
                        "in time", () -> client.call(SnapshotCalls.REVERT.within(Duration.ofSeconds(20)), revert));
            }
            write(cluster, 2);
            slow.setDisk(SimulatedPool.Condition.WORKING);

            // The revert pins its snapshot until it has ended.
            ClusterClient client = cluster.on("alpha");
            var _ = VolumeSite.await(
                    () -> client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing("vm1", false)),
                    it -> it[0].pinnedBy().isEmpty());
            try (BlockDevice disk = cluster.open("alpha")) {
                VolumeSite.assertWritten(disk, 1, 2);
            }
        });
    }

    @Test
    void a_revert_that_does_not_fit_changes_nothing() throws IOException {
        VolumeSite.run(3, cluster -> {
            String full = cluster.create(3).getLast();
            take(cluster, "before");
            write(cluster, 2);
            take(cluster, "after");
            cluster.site().host(full).setDisk(SimulatedPool.Condition.FULL);

            ClusterClient client = cluster.on("alpha");
            SnapshotCalls.Revert revert = new SnapshotCalls.Revert("vm1@before", false, false, null);
            VolumeSite.assertRejected("of space on " + full, () -> client.call(SnapshotCalls.REVERT, revert));
            try (BlockDevice disk = cluster.open("alpha")) {
                VolumeSite.assertWritten(disk, 1, 2);
            }
            var _ = client.call(SnapshotCalls.DELETE, named("after"));
            var _ = client.call(SnapshotCalls.REVERT, revert);
        });
    }
}
