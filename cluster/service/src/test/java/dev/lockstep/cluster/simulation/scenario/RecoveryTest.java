package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.report.VolumeStatus;
import java.io.IOException;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/// Makes a volume unavailable, and runs the commands that its status advises.
class RecoveryTest {
    /// Waits until the volume is unavailable with all these causes, and returns that note.
    private static String awaitCause(VolumeSite cluster, String host, String... causes)
            throws IOException, InterruptedException {
        return cluster.awaitVolume(
                        host,
                        it -> it.health() == VolumeStatus.Health.UNAVAILABLE
                                && Stream.of(causes).allMatch(it.notes().getFirst()::contains))
                .notes()
                .getFirst();
    }

    private static void awaitAdvice(VolumeSite cluster, String host, String command, String... causes)
            throws IOException, InterruptedException {
        String note = awaitCause(cluster, host, causes);
        assertEquals(command, note.replaceFirst(".*?run `lockstep ([^`]+)`.*", "$1"));
    }

    /// Asserts that the volume serves at once, and has kept some blocks.
    private static void assertServes(VolumeSite cluster, String host, int... blocks)
            throws IOException, InterruptedException {
        assertNotEquals(
                VolumeStatus.Health.UNAVAILABLE, cluster.on(host).volume(VOLUME).health());
        try (BlockDevice disk = cluster.open(host)) {
            assertWritten(disk, blocks);
            write(disk, 9);
        }
    }

    @Test
    void the_last_of_three_copies_serves_as_a_secondary_and_as_the_primary() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String left = hosts.get(2);
            ClusterClient client = cluster.on(left);
            for (int round = 0; round < 2; round++) {
                cluster.kill(hosts.get(1));
                // The write completes when the in-sync set has shrunk to the minimum.
                try (BlockDevice disk = cluster.open(left)) {
                    write(disk, 2);
                }
                cluster.kill(hosts.get(0));
                awaitAdvice(
                        cluster,
                        left,
                        "volume recover vm1 --from " + left,
                        hosts.get(0) + " is offline",
                        "(the minimum)",
                        "loses nothing");
                VolumeStatus _ = client.recover(VOLUME, left, false);
                assertServes(cluster, left, 1, 2);
                cluster.start(hosts.get(0), hosts.get(1));
                VolumeStatus _ = cluster.awaitVolume(left, VolumeStatus::settled);
            }
            assertEquals(left, client.recover(VOLUME, left, false).primary());
            assertRejected("needs no recovery", () -> client.recover(VOLUME, hosts.get(0), true));
        });
    }

    @Test
    void a_volume_serves_again_after_etcd_was_lost_together_with_a_host() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String lost = hosts.get(0);
            String left = hosts.get(2);
            ClusterClient client = cluster.on(left);
            cluster.site().etcd().setAvailable(false);
            cluster.kill(lost);
            assertFalse(awaitCause(cluster, left, lost + " is offline", "etcd is unavailable")
                    .contains("run `"));
            assertRejected("etcd is unavailable", () -> client.recover(VOLUME, left, true));

            cluster.site().etcd().wipe();
            cluster.site().etcd().setAvailable(true);
            awaitAdvice(cluster, left, "cluster recover --force", "etcd has lost data");
            assertTrue(client.recover(true).restored());
            String _ = awaitCause(cluster, left, "etcd has lost its membership record");
            assertRejected("lockstep volume recover vm1", () -> client.remove(lost, true));
            String best = awaitCause(cluster, left, "lost its membership record", "--from")
                    .replaceFirst(".*?run `lockstep volume recover vm1 --from (\\w+) --force`.*", "$1");
            VolumeStatus _ = client.recover(VOLUME, best, true);
            assertServes(cluster, left, 1);
            VolumeStatus _ = cluster.awaitVolume(left, it -> it.inSync() == 2);
            client.remove(lost, true);
        });
    }

    @Test
    void the_host_of_the_last_copy_is_not_removed_in_favour_of_a_new_disk() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            String emptied = hosts.getLast();
            cluster.kill(hosts.getFirst(), emptied);
            cluster.site().host(emptied).replaceDisk();
            cluster.start(emptied);
            cluster.awaitAttention(emptied, emptied + " has no data");
            VolumeSite.assertRejected(
                    "only current copy", () -> cluster.on(emptied).remove(hosts.getFirst(), true));
        });
    }

    @Test
    void a_new_disk_does_not_permit_the_drain_of_the_last_copy() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            String emptied = hosts.getLast();
            cluster.kill(hosts.getFirst(), emptied);
            cluster.site().host(emptied).replaceDisk();
            cluster.start(emptied);
            cluster.awaitAttention(emptied, emptied + " has no data");
            cluster.start(hosts.getFirst());
            ClusterClient client = cluster.on(emptied);
            VolumeSite.assertRejected("0 of its 2 replicas", () -> client.drain(hosts.getFirst(), false, false));
        });
    }
}
