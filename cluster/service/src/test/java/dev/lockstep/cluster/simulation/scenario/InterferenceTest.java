package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.procedure.RotationProcedure;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.libvirt.Domains;
import dev.lockstep.cluster.simulation.libvirt.FakeLibvirt;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.junit.jupiter.api.Test;

/// Faults and commands that arrive during another operation, or directly before it.
class InterferenceTest {
    private static final String SNAPSHOT = VOLUME + "@old";

    private static void awaitClean(ClusterClient client) throws IOException, InterruptedException {
        var _ = await(() -> client.status().attention(), List::isEmpty);
    }

    private static void takeSnapshot(VolumeSite cluster, String host) throws IOException, InterruptedException {
        var _ = cluster.on(host)
                .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of(SNAPSHOT), false, false, false));
        try (BlockDevice disk = cluster.open(host)) {
            disk.zero(0, VOLUME_BYTES, Set.of());
            write(disk, 2);
        }
    }

    private static void deleteSnapshot(ClusterClient client) throws IOException, InterruptedException {
        var _ = client.call(SnapshotCalls.DELETE, new SnapshotCalls.Delete(SNAPSHOT, false));
    }

    /// Waits until a host has begun to copy a snapshot. A fast copy can end between two polls.
    private static void awaitCopy(ClusterClient client) throws IOException, InterruptedException {
        Deadline deadline = Deadline.after(Duration.ofMinutes(1));
        while (client.call(HostCalls.REPORT, new HostCalls.Report(VOLUME)).snapshots().values().stream()
                .allMatch(it -> it.incoming().isEmpty()
                        && (it.usedBytes() == null || it.usedBytes().isEmpty()))) {
            assertTrue(deadline.pause(Duration.ofMillis(20)));
        }
    }

    /// The simulation chooses the duration of each copy, and only a slow one outlasts the deletion.
    @Test
    void a_snapshot_that_is_deleted_during_its_copy_stays_deleted() throws IOException {
        VolumeSite.run(2, cluster -> {
            List<String> hosts = cluster.create(2);
            ClusterClient client = cluster.on(hosts.getFirst());
            for (int round = 0; round < 20; round++) {
                cluster.site().host(hosts.getLast()).stop();
                takeSnapshot(cluster, hosts.getFirst());
                cluster.start(hosts.getLast());
                awaitCopy(cluster.on(hosts.getLast()));
                Time.sleep(Duration.ofSeconds(round % 4 * 3L));
                deleteSnapshot(client);
                Time.sleep(Duration.ofMinutes(1));
                assertEquals(
                        List.of(), List.of(client.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(null, false))));
                awaitClean(client);
            }
        });
    }

    @Test
    void the_warning_about_a_failed_copy_ends_with_its_snapshot() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            SimulatedHost late = cluster.site().host(hosts.getLast());
            late.stop();
            takeSnapshot(cluster, hosts.getFirst());
            cluster.start(late.name());
            awaitCopy(late.client());
            late.setDisk(Condition.FULL);
            cluster.awaitAttention(hosts.getFirst(), "cannot copy");
            deleteSnapshot(cluster.on(hosts.getFirst()));
            late.setDisk(Condition.WORKING);
            awaitClean(cluster.on(hosts.getFirst()));
        });
    }

    @Test
    void the_catalog_is_recovered_after_a_key_rotation_although_an_empty_host_starts_first() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedHost alpha = cluster.site().host("alpha");
            RotationProcedure.rotate(alpha.client(), alpha::client, _ -> {});
            String id = alpha.client().status().id();
            Time.sleep(Duration.ofSeconds(2));
            cluster.kill("alpha", "bravo", "charlie");
            cluster.site().etcd().wipe();
            alpha.replaceDisk();
            cluster.start("alpha");
            var _ = await(() -> alpha.client().status().hosts(), it -> !it.isEmpty());
            cluster.start("bravo", "charlie");
            cluster.awaitAttention("bravo", "cluster recover");

            assertTrue(cluster.on("bravo").recover(false).restored());
            var _ = await(
                    () -> alpha.client().status(),
                    it -> it.id().equals(id) && it.volumes().size() == 1);
        });
    }

    @Test
    void an_alarm_is_reported_while_it_blocks_the_recovery_of_the_catalog() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            cluster.site().etcd().wipe();
            cluster.awaitAttention("alpha", "cluster recover");
            cluster.site().etcd().setAlarm(true);
            cluster.awaitAttention("alpha", "alarm");
            cluster.site().etcd().setAlarm(false);
            assertTrue(cluster.on("alpha").recover(false).restored());
            awaitClean(cluster.on("alpha"));
        });
    }

    @Test
    void a_host_whose_disk_hangs_before_it_has_joined_names_its_pool() throws IOException {
        VolumeSite.run(3, cluster -> {
            try (Connection connection = cluster.site().host("alpha").accept("alpha")) {
                cluster.site().keys().join("delta", "alpha", connection);
            }
            cluster.site().etcd().setAlarm(true);
            SimulatedHost delta = cluster.site().add("delta");
            delta.awaitStart();
            delta.setDisk(Condition.HUNG);
            cluster.awaitAttention("delta", "cannot read its pool");
            cluster.site().etcd().setAlarm(false);
            delta.setDisk(Condition.WORKING);
            awaitClean(cluster.on("delta"));
        });
    }

    @Test
    void a_host_that_was_suspended_during_a_rotation_does_not_hand_out_its_old_key() throws IOException {
        Site.run(Seeds.get(), 3, true, site -> {
            SimulatedHost bravo = site.host("bravo");
            site.host("alpha").suspend();
            Time.sleep(Duration.ofSeconds(30));
            RotationProcedure.rotate(bravo.client(), bravo::client, _ -> {});
            site.host("alpha").start();
            VolumeSite.assertRejected("alpha has an outdated key", () -> new VolumeSite(site).join("delta"));
        });
    }

    @Test
    void a_read_only_pool_is_reported_and_avoided_until_it_is_repaired() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("bravo");
            cluster.site().host("alpha").setDisk(Condition.READ_ONLY);
            cluster.awaitAttention("bravo", "Read-only");
            assertEquals(Set.of("bravo", "charlie"), Set.copyOf(cluster.create(2)));
            cluster.site().host("alpha").setDisk(Condition.WORKING);
            awaitClean(client);
            assertEquals(3, client.create("vm2", VOLUME_BYTES, 3).inSync());
        });
    }

    @Test
    @Slow
    void rebalancing_leaves_a_failing_host_alone_and_uses_it_after_its_repair() throws IOException {
        VolumeSite.run(2, cluster -> {
            ClusterClient client = cluster.on("alpha");
            var _ = cluster.create(2);
            for (String name : List.of("vm2", "vm3")) {
                VolumeStatus _ = client.create(name, VOLUME_BYTES, 2);
            }
            cluster.join("charlie");
            SimulatedHost charlie = cluster.site().host("charlie");
            charlie.setDisk(Condition.FAILING);
            int[] attempts = {0};
            cluster.site().onDeletion(_ -> attempts[0]++);
            var _ = client.call(ClusterCalls.SET, new ClusterCalls.Settings(15L, null, null, null, true, 5L));
            Time.sleep(Duration.ofMinutes(8));
            assertEquals(1, attempts[0]);

            charlie.setDisk(Condition.WORKING);
            Time.sleep(Duration.ofMinutes(4));
            var _ = await(
                    () -> client.status().volumes(),
                    all -> all.stream()
                            .anyMatch(it -> it.settled() && members(it).contains("charlie")));
        });
    }

    @Test
    void volume_commands_succeed_directly_after_the_death_of_a_host() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            List<VolumeSite.Scenario> commands = List.of(
                    it -> assertEquals(
                            2, survivor(it).create("vm2", VOLUME_BYTES, 2).inSync()),
                    it -> assertEquals(
                            2 * VOLUME_BYTES,
                            survivor(it).resize(VOLUME, 2 * VOLUME_BYTES).sizeBytes()),
                    it -> assertEquals(
                            List.of(),
                            survivor(it)
                                    .call(VolumeCalls.VERIFY, new VolumeCalls.Verify(VOLUME, 0, false, null))
                                    .differing()),
                    it -> {
                        survivor(it).delete(VOLUME, false);
                        assertFalse(survivor(it).status().volumes().stream()
                                .anyMatch(volume -> volume.name().equals(VOLUME)));
                    });
            for (VolumeSite.Scenario command : commands) {
                String primary = String.valueOf(
                        cluster.awaitVolume("alpha", VolumeStatus::settled).primary());
                cluster.kill(primary);
                command.run(cluster);
                cluster.start(primary);
                awaitClean(cluster.on(primary));
            }
        });
    }

    private static ClusterClient survivor(VolumeSite cluster) throws IOException {
        return cluster.site().hosts().stream()
                .filter(SimulatedHost::isServing)
                .findFirst()
                .orElseThrow()
                .client();
    }

    @Test
    void a_start_clears_the_error_of_a_failed_migration_and_leaves_the_guest_running() throws IOException {
        VolumeSite.run(2, cluster -> {
            ClusterClient client = cluster.on("alpha");
            VolumeStatus _ = client.create(VOLUME, VOLUME_BYTES, 2);
            FakeLibvirt libvirt = cluster.site().host("alpha").libvirt();
            libvirt.define(Domains.of("guest", Site.SOCKET, List.of(VOLUME)).xml());
            var _ = client.call(GuestCalls.ADD, new GuestCalls.Add("guest", null, null, true, 60));
            awaitClean(client);
            libvirt.setFailsMigrations(true);
            assertRejected(
                    "It has not left",
                    () -> client.call(GuestCalls.MIGRATE, new GuestCalls.Migrate("guest", "bravo", 60)));
            assertEquals(List.of(), client.status().attention());
            assertTrue(client.status().problems().toString().contains("migrat"));

            var _ = client.call(GuestCalls.START, new GuestCalls.Start("guest", false, 60));
            awaitClean(client);
            assertFalse(client.status().problems().toString().contains("migrat"));
            assertEquals(1, cluster.site().hypervisors().boots("guest"));
        });
    }

    @Test
    void a_creation_chooses_again_if_a_chosen_host_dies() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.site().setInterceptor((host, point, _) -> {
                if (host.name().equals("charlie") && point == Site.Point.WRITTEN) {
                    cluster.kill("bravo");
                }
            });
            assertEquals(
                    Set.of("alpha", "charlie"), members(cluster.on("charlie").create(VOLUME, VOLUME_BYTES, 2)));
        });
    }

    @Test
    void a_deletion_that_waits_for_a_dead_host_notices_a_new_client() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            ClusterClient client = cluster.on(hosts.get(0));
            cluster.kill(hosts.get(2));
            Task<Boolean> deletion = Task.start("delete", () -> {
                client.delete(VOLUME, false);
                return true;
            });
            Time.sleep(Duration.ofSeconds(1));
            try (BlockDevice disk = cluster.open(hosts.get(1))) {
                assertRejected("it has clients on " + hosts.get(1), deletion::await);
                assertWritten(disk, 1);
            }
        });
    }
}
