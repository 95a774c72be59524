package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Hosts that are lost, drained, removed, or cut off from etcd.
class HostsTest {
    @Test
    void a_lost_host_is_replaced_under_a_client_and_deletes_its_replica_when_it_returns() throws IOException {
        VolumeSite.run(3, cluster -> {
            String lost = cluster.create(3).getFirst();
            cluster.join("delta");
            cluster.setReplaceAfter(1);
            try (BlockDevice disk = cluster.open("delta")) {
                cluster.kill(lost);
                write(disk, 2);
                VolumeStatus healed = cluster.awaitVolume(
                        "delta", it -> it.settled() && !members(it).contains(lost));
                assertTrue(cluster.stored(healed.id()).contains(lost));

                cluster.start(lost);
                cluster.awaitStored(healed.id(), members(healed));
                assertWritten(disk, 1, 2);
            }
            try (BlockDevice disk = cluster.open(lost)) {
                assertWritten(disk, 1, 2);
            }
        });
    }

    @Test
    void a_short_absence_starts_no_rebuild() throws IOException {
        VolumeSite.run(4, cluster -> {
            List<String> hosts = cluster.create(3);
            cluster.kill(hosts.getLast());
            Time.sleep(Duration.ofMinutes(9));
            cluster.start(hosts.getLast());
            VolumeStatus settled = cluster.awaitVolume("alpha", VolumeStatus::settled);
            assertEquals(Set.copyOf(hosts), members(settled));
            assertEquals(Set.copyOf(hosts), cluster.stored(settled.id()));
        });
    }

    @Test
    void the_only_survivor_of_three_takes_over_and_is_copied() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String survivor = hosts.getLast();
            try (BlockDevice disk = cluster.open(survivor)) {
                cluster.setReplaceAfter(1);
                cluster.kill(hosts.get(0), hosts.get(1));
                cluster.join("delta");
                write(disk, 2);
                assertWritten(disk, 1, 2);
            }
            assertEquals(
                    2,
                    cluster.awaitVolume("delta", it -> it.health() == VolumeStatus.Health.DEGRADED)
                            .inSync());
        });
    }

    @Test
    void hosts_are_drained_and_removed_without_losing_redundancy() throws IOException {
        VolumeSite.run(2, cluster -> {
            List<String> hosts = cluster.create(0);
            String first = hosts.getFirst();
            String second = hosts.getLast();
            ClusterClient client = cluster.on(second);
            try (BlockDevice disk = cluster.open(second)) {
                client.drain(first, false, false);
                String id = cluster.awaitVolume(second, it -> it.settled() && second.equals(it.primary()))
                        .id();
                assertRejected("would have 0 of its 2 replicas", () -> client.drain(second, false, false));
                assertRejected("no host can take its replica", () -> client.drain(first, true, false));
                assertRejected("it has a replica of the volume vm1", () -> client.remove(first, false));

                cluster.join("charlie");
                client.drain(first, true, false);
                cluster.awaitStored(id, Set.of(second, "charlie"));
                client.remove(first, false);
                cluster.awaitAttention(first, "it has been removed");

                cluster.site().host("charlie").stop();
                write(disk, 2);
                assertRejected("only current copy", () -> client.remove(second, true));
                client.remove("charlie", true);
                VolumeStatus _ = cluster.awaitVolume(second, it -> members(it).equals(Set.of(second)));
                cluster.awaitAttention(second, "no host can take a new replica");
                assertWritten(disk, 1, 2);
            }
        });
    }

    @Test
    void a_volume_with_clients_on_a_host_without_etcd_is_not_deleted() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            cluster.join("bravo");
            try (BlockDevice disk = cluster.open("bravo")) {
                cluster.site().topology().setCut("bravo", SimulatedEtcd.EXTERNAL, true);
                cluster.awaitAttention("alpha", "host bravo responds, but has no lease");
                assertRejected(
                        "it has clients on bravo", () -> cluster.on("alpha").delete(VOLUME, false));
                write(disk, 2);
            }
        });
    }
}
