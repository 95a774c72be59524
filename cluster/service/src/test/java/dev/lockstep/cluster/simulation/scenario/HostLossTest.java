package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import java.io.IOException;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;

/// Uses a volume directly after one of its hosts has failed, while that host still has its lease.
class HostLossTest {
    private static final String SNAPSHOT = VOLUME + "@before";

    enum Operation {
        SNAPSHOT,
        REVERT,
        CLONE
    }

    @ParameterizedTest
    @EnumSource
    void a_command_succeeds_directly_after_the_loss_of_the_primary(Operation operation) throws IOException {
        VolumeSite.run(4, cluster -> {
            List<String> hosts = cluster.create(3);
            ClusterClient client = cluster.on(hosts.getLast());
            var _ = takeSnapshot(client, SNAPSHOT);
            cluster.site().host(hosts.getFirst()).powerOff();
            Object _ = switch (operation) {
                case SNAPSHOT -> takeSnapshot(client, VOLUME + "@after");
                case REVERT ->
                    client.call(SnapshotCalls.REVERT, new SnapshotCalls.Revert(SNAPSHOT, false, false, null));
                case CLONE ->
                    client.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("vm2", SNAPSHOT, null, null, null));
            };
            try (BlockDevice disk = cluster.open(hosts.getLast())) {
                assertWritten(disk, 1);
            }
        });
    }

    private static Object takeSnapshot(ClusterClient client, String name) throws IOException, InterruptedException {
        return client.call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of(name), false, false, false));
    }

    @ParameterizedTest
    @CsvSource({"HUNG, 3, DEGRADED", "HUNG, 1, UNAVAILABLE", "READ_ONLY, 3, DEGRADED"})
    void an_idle_volume_on_a_failed_drive_is_not_healthy(Condition fault, int replicas, VolumeStatus.Health expected)
            throws IOException {
        VolumeSite.run(3, cluster -> {
            String host = cluster.create(replicas).getFirst();
            cluster.site().host(host).setDisk(fault);
            VolumeStatus status = cluster.awaitVolume(host, it -> it.health() == expected);
            assertEquals(replicas - 1, status.inSync());
            cluster.site().host(host).setDisk(Condition.WORKING);
            var _ = cluster.awaitVolume(host, VolumeStatus::settled);
        });
    }

    @Test
    void a_host_whose_pool_hangs_keeps_serving_and_its_replica_is_rebuilt() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.setReplaceAfter(15);
            String hung = cluster.create(2).getFirst();
            try (BlockDevice disk = cluster.open(hung)) {
                cluster.site().host(hung).setDisk(Condition.HUNG);
                // A node fails the requests that its disk does not complete in time.
                cluster.site().nodes().setDiskFailing(hung, true);
                cluster.awaitAttention(hung, "does not respond");
                write(disk, 2);
                var _ = cluster.awaitVolume(
                        hung, it -> it.inSync() == 2 && !members(it).contains(hung));
                assertWritten(disk, 1, 2);
            }
        });
    }
}
