package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.ProblemKind;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Volumes that are created while a host is away.
@Slow
class DegradedCreationTest {
    @Test
    void volumes_imports_and_clones_are_completed_when_the_host_returns() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.kill("charlie");
            ClusterClient client = cluster.on("alpha");
            var _ = client.create("empty", VOLUME_BYTES, 0);
            var _ = client.create(new VolumeCalls.Demand("image", 0, VOLUME_BYTES, 3), null, export -> {
                try (BlockDevice disk = cluster.site().host("alpha").network().open(RemoteOptions.of(export))) {
                    VolumeSite.write(disk, 1);
                }
            });
            var _ = client.call(
                    SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("image@a"), false, false, false));
            var _ = client.call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume(VOLUME, "image@a", null, null, null));
            try (BlockDevice disk = cluster.open("bravo")) {
                VolumeSite.write(disk, 2);
            }
            ClusterStatus status = client.status();
            for (VolumeStatus volume : status.volumes()) {
                assertEquals("degraded 2/3", "%s %d/%d".formatted(volume.health(), volume.inSync(), volume.replicas()));
            }
            // The offline host explains them.
            assertEquals(
                    List.of(),
                    status.problems().stream()
                            .filter(it -> it.is(ProblemKind.DEGRADED))
                            .toList());

            cluster.start("charlie");
            var _ = VolumeSite.await(
                    client::status,
                    it -> !it.needsAttention() && it.volumes().stream().allMatch(VolumeStatus::settled));
            client.drain("alpha", false, true);
            client.drain("bravo", false, true);
            var _ = cluster.awaitVolume("charlie", it -> "charlie".equals(it.primary()));
            try (BlockDevice disk = cluster.open("charlie")) {
                VolumeSite.assertWritten(disk, 1, 2);
            }
        });
    }

    @ParameterizedTest
    @CsvSource({"0, true, 0", "0, true, 30", "1, true, 30", "0, false, 0", "0, false, 30", "1, false, 30"})
    void a_write_waits_for_a_second_copy_or_for_fewer_replicas(int lost, boolean thirdReturns, int awaySeconds)
            throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.kill("charlie");
            // While its lease lasts, the planner makes it a member.
            Time.sleep(Duration.ofSeconds(awaySeconds));
            List<String> hosts = cluster.create(3);
            String survivor = hosts.get(1 - lost);
            try (BlockDevice disk = cluster.open(survivor)) {
                cluster.kill(hosts.get(lost));
                AtomicBoolean written = new AtomicBoolean();
                var _ = Task.start("write", () -> {
                    VolumeSite.write(disk, 2);
                    return written.getAndSet(true);
                });
                Time.sleep(Duration.ofSeconds(30));
                assertFalse(written.get());
                if (thirdReturns) {
                    cluster.start("charlie");
                } else {
                    var _ = cluster.on(survivor)
                            .call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, 1L, null, null));
                }
                var _ = VolumeSite.await(written::get, it -> it);
                VolumeSite.assertWritten(disk, 1, 2);
            }
            cluster.start(hosts.get(lost));
            var _ = cluster.awaitVolume(survivor, VolumeStatus::settled);
        });
    }

    @Test
    void a_volume_needs_hosts_for_its_writes_now_and_for_all_replicas_later() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            client.drain("charlie", false, false);
            assertRejected("it needs 4 hosts", () -> client.create("wide", VOLUME_BYTES, 4));
            assertEquals(2, client.create("three", VOLUME_BYTES, 3).inSync());
            client.drain("bravo", false, true);
            assertRejected("it needs 2 hosts", () -> client.create("alone", VOLUME_BYTES, 3));
            assertEquals(1, client.create("two", VOLUME_BYTES, 2).inSync());
        });
    }
}
