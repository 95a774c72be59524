package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Changes the replicas of a volume without checksums, whose primary has a corrupt block.
class DamageTest {
    /// Returns the volume's hosts, the primary first.
    private static List<String> createDamaged(VolumeSite cluster, int replicas)
            throws IOException, InterruptedException {
        List<String> hosts = cluster.create(replicas);
        // The region becomes idle, so that no resync copies it.
        Time.sleep(Duration.ofSeconds(40));
        cluster.site().nodes().corrupt(hosts.getFirst(), VOLUME, 4096);
        return hosts;
    }

    private static void assertEndsIntact(VolumeSite cluster, String host) throws IOException, InterruptedException {
        VolumeStatus volume = cluster.awaitVolume(host, VolumeStatus::settled);
        cluster.awaitStored(volume.id(), VolumeSite.members(volume));
        try (BlockDevice disk = cluster.open(host)) {
            assertWritten(disk, 1);
        }
    }

    private static void keep(VolumeSite cluster, String host) throws IOException, InterruptedException {
        var _ = cluster.on(host).call(VolumeCalls.VERIFY, new VolumeCalls.Verify(VOLUME, 0, true, host));
    }

    @Test
    void a_move_repairs_the_primary_before_it_copies() throws IOException {
        VolumeSite.run(4, cluster -> {
            String leaving = createDamaged(cluster, 3).getLast();
            VolumeStatus _ = cluster.on(leaving).move(VOLUME, leaving, null, null);
            assertEndsIntact(cluster, leaving);
        });
    }

    @Test
    void the_good_one_of_two_copies_stays_until_the_operator_has_chosen() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = createDamaged(cluster, 2);
            String good = hosts.getLast();
            VolumeStatus volume =
                    cluster.on(good).call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, 1L, null, null));
            cluster.awaitAttention(good, "its replicas differ");
            Time.sleep(Duration.ofSeconds(30));
            assertEquals(Set.copyOf(hosts), cluster.stored(volume.id()));
            keep(cluster, good);
            assertEndsIntact(cluster, good);
        });
    }

    @Test
    void a_majority_does_not_overwrite_a_copy_while_a_member_is_about_to_leave() throws IOException {
        VolumeSite.run(3, cluster -> {
            String good = createDamaged(cluster, 3).getLast();
            VolumeStatus _ = cluster.on(good).call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, 2L, null, null));
            cluster.awaitAttention(good, "its replicas differ");
            keep(cluster, good);
            assertEndsIntact(cluster, good);
        });
    }

    /// Records the difference between the replicas that are in sync.
    private static void findDifference(VolumeSite cluster, String host) throws IOException, InterruptedException {
        var _ = cluster.on(host).call(VolumeCalls.VERIFY, new VolumeCalls.Verify(VOLUME, 0, true, null));
        cluster.awaitAttention(host, "its replicas differ");
    }

    @Test
    void a_returning_member_decides_a_difference_at_once() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = createDamaged(cluster, 3);
            String bad = hosts.getFirst();
            cluster.kill(hosts.getLast());
            Time.sleep(Duration.ofSeconds(20));
            findDifference(cluster, bad);
            cluster.start(hosts.getLast());
            assertEndsIntact(cluster, bad);
        });
    }

    @Test
    void the_operator_ends_a_difference_that_blocks_the_replacement_of_a_lost_host() throws IOException {
        VolumeSite.run(4, cluster -> {
            cluster.setReplaceAfter(20);
            List<String> hosts = createDamaged(cluster, 3);
            String good = hosts.get(1);
            cluster.kill(hosts.getLast());
            cluster.awaitAttention(good, "--prefer HOST");
            keep(cluster, good);
            VolumeStatus _ = cluster.awaitVolume(good, VolumeStatus::settled);
            try (BlockDevice disk = cluster.open(good)) {
                assertWritten(disk, 1);
            }
        });
    }

    @Test
    void a_difference_ends_with_the_last_rival_and_does_not_apply_to_new_copies() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = createDamaged(cluster, 2);
            String good = hosts.getLast();
            findDifference(cluster, good);
            cluster.kill(hosts.getFirst());
            cluster.awaitAttention(good, "--replicas 1");
            // The lease of the lost host ends, so that it is not chosen again.
            Time.sleep(Duration.ofSeconds(20));
            for (long replicas : List.of(1L, 2L)) {
                var _ = cluster.on(good).call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, replicas, null, null));
                VolumeStatus _ = cluster.awaitVolume(good, it -> {
                    assertTrue(replicas == 1 || it.scrub().differingBytes() == 0, it::toString);
                    return it.settled();
                });
            }
            try (BlockDevice disk = cluster.open(good)) {
                assertWritten(disk, 1);
            }
        });
    }

    @Test
    void a_difference_protects_an_absent_copy_after_the_loss_of_etcd_and_a_restart() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = createDamaged(cluster, 2);
            String bad = hosts.getFirst();
            String good = hosts.getLast();
            VolumeStatus _ = cluster.on(bad).move(VOLUME, good, null, null);
            cluster.awaitAttention(bad, "its replicas differ");
            cluster.kill(good);
            cluster.awaitAttention(bad, "only one is in sync");
            Time.sleep(Duration.ofSeconds(5));

            cluster.kill(bad);
            cluster.site().etcd().wipe();
            cluster.start(bad);
            cluster.awaitAttention(bad, "etcd has lost data");
            assertTrue(cluster.on(bad).recover(true).restored());
            cluster.awaitAttention(bad, "its replicas differ");
            Time.sleep(Duration.ofSeconds(30));
            assertRejected("cannot remove", () -> cluster.on(bad).remove(good, true));

            cluster.start(good);
            VolumeStatus _ = cluster.awaitVolume(good, it -> it.inSync() == 2);
            keep(cluster, good);
            assertEndsIntact(cluster, good);
        });
    }
}
