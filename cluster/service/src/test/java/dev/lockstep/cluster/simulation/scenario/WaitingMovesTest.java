package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.DrivesTest.add;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.assertHealthy;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitRemoval;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitVolumes;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.beginMove;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.first;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.procedure.DrainProcedure;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.simulation.etcd.SimulatedEtcd;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Moves while a host is away. Each either ends, or reports what it waits for.
@Slow
class WaitingMovesTest {
    /// Runs a command, and fails unless it ends within two minutes.
    private static void finish(Task.Action command) throws IOException, InterruptedException {
        var _ = Task.start("command", () -> {
                    command.run();
                    return true;
                })
                .await(Duration.ofMinutes(2), "the command still waits");
    }

    private static void removeFirstAndWait(VolumeSite cluster, String host) throws IOException, InterruptedException {
        ClusterClient client = cluster.on(host);
        DriveRecord drive = client.removeDrive(null, DriveRecord.FIRST, false);
        finish(() -> new Waiting(client, _ -> {}).untilRemoved(drive));
    }

    private static List<String> obstacles(ClusterClient client) {
        return assertDoesNotThrow(() -> client.volume(VOLUME)).members().stream()
                .flatMap(it -> Stream.ofNullable(it.moveObstacle()))
                .filter(it -> it.contains("does not work"))
                .toList();
    }

    private static void loseHost(VolumeSite cluster, String host) throws InterruptedException {
        cluster.site().host(host).powerOff();
        Time.sleep(Duration.ofSeconds(15));
    }

    @ParameterizedTest
    @CsvSource({"2, 2, 0, 1", "2, 2, 1, 0", "3, 3, 0, 2", "3, 3, 1, 2", "3, 3, 1, 0", "3, 2, 0, 1", "4, 3, 1, 2"})
    void a_drive_is_removed(int hostCount, int replicas, int moving, int absent) throws IOException {
        VolumeSite.run(hostCount, cluster -> {
            List<String> hosts = cluster.create(replicas);
            var _ = cluster.on("alpha")
                    .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            String host = hosts.get(moving);
            SimulatedPool target = add(cluster, host);
            loseHost(cluster, hosts.get(absent));
            removeFirstAndWait(cluster, host);
            assertEquals(List.of(), first(cluster, host).volumes());
            // A spare host is preferred.
            assertEquals(hostCount == replicas ? List.of(VOLUME) : List.of(), target.volumes());
            assertEquals(replicas - 1, cluster.on(host).volume(VOLUME).inSync());
            cluster.start(hosts.get(absent));
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void the_move_of_a_lost_host_does_not_block_that_of_another() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool _ = beginMove(cluster, "charlie");
            loseHost(cluster, "charlie");
            SimulatedPool target = add(cluster, "alpha");
            var _ = cluster.on("alpha").move(VOLUME, "alpha", "alpha", null);
            finish(() -> new Waiting(cluster.on("alpha"), _ -> {}).untilChanged(VOLUME));
            assertEquals(List.of(VOLUME), target.volumes());
            assertEquals(List.of(), first(cluster, "alpha").volumes());
            cluster.start("charlie");
            awaitRemoval(cluster, "charlie");
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void the_move_of_an_unavailable_volume_reports_that() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool _ = add(cluster, "alpha");
            cluster.kill("bravo");
            loseHost(cluster, "charlie");
            assertRejected("on alpha: the volume is unavailable", () -> removeFirstAndWait(cluster, "alpha"));
            cluster.start("bravo");
            awaitRemoval(cluster, "alpha");
        });
    }

    @Test
    void an_old_copy_that_is_kept_fails_the_removal_with_the_reason() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool _ = add(cluster, "alpha");
            cluster.site().nodes().corrupt("bravo", VOLUME, 4096);
            assertRejected("on alpha: the replicas differ", () -> removeFirstAndWait(cluster, "alpha"));
        });
    }

    @ParameterizedTest
    @CsvSource({
        "move, 2, 0, 1",
        "move, 2, 1, 0",
        "move, 3, 0, 2",
        "move, 3, 1, 0",
        "drain, 2, 0, 1",
        "drain, 3, 1, 2",
        "drive removal, 2, 1, 0",
        "drive removal, 3, 0, 1"
    })
    void a_replica_leaves_its_host(String command, int replicas, int moving, int absent) throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(replicas);
            var _ = cluster.on("alpha")
                    .call(SnapshotCalls.CREATE, new SnapshotCalls.Create(List.of("vm1@a"), false, false, false));
            cluster.join("delta");
            String host = hosts.get(moving);
            SimulatedPool _ = add(cluster, host);
            DrivesTest.setRebuildRate(cluster, 1 << 20);
            loseHost(cluster, hosts.get(absent));
            ClusterClient client = cluster.on(host);
            Consumer<String> progress = _ -> assertEquals(List.of(), obstacles(client));
            switch (command) {
                case "move" -> {
                    var _ = client.move(VOLUME, host, "delta", null);
                    finish(() -> new Waiting(client, progress).untilChanged(VOLUME));
                }
                case "drain" -> finish(() -> new DrainProcedure(client, host, progress).drain(true, false, true));
                default -> removeFirstAndWait(cluster, host);
            }
            awaitVolumes(first(cluster, host));
            VolumeStatus volume = client.volume(VOLUME);
            assertEquals(replicas - 1, volume.inSync());
            assertFalse(VolumeSite.members(volume).contains(host));
            try (BlockDevice disk = cluster.open("delta")) {
                VolumeSite.write(disk, 2);
            }
            cluster.start(hosts.get(absent));
            assertHealthy(cluster, 1, 2);
        });
    }

    @Test
    void a_replica_waits_for_its_successor_and_reports_that() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            cluster.join("delta");
            var _ = cluster.on("alpha").move(VOLUME, "bravo", "delta", null);
            loseHost(cluster, "delta");
            String reason = "the volume needs it while the replica on delta does not work";
            assertRejected(reason, () -> finish(() -> new Waiting(cluster.on("alpha"), _ -> {}).untilChanged(VOLUME)));
            cluster.awaitAttention("alpha", "the replica cannot leave bravo yet: " + reason);
            assertEquals(3, cluster.on("alpha").volume(VOLUME).inSync());
            cluster.start("delta");
            assertEquals(
                    Set.of("alpha", "charlie", "delta"),
                    VolumeSite.members(cluster.awaitVolume("alpha", VolumeStatus::settled)));
            awaitVolumes(first(cluster, "bravo"));
        });
    }

    @ParameterizedTest
    @CsvSource({"3, 1, 0", "3, 0, 1", "3, 1, 2", "5, 1, 0"})
    void a_lower_number_of_replicas_keeps_a_drained_copy_until_an_absent_host_returns(
            int replicas, int drained, int absent) throws IOException {
        VolumeSite.run(replicas, cluster -> {
            List<String> hosts = cluster.create(replicas);
            String host = hosts.get(drained);
            ClusterClient client = cluster.on(host);
            client.drain(host, true, true);
            loseHost(cluster, hosts.get(absent));
            var _ = client.call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, replicas - 1L, null, null));
            Waiting waiting = new Waiting(client, _ -> {});
            assertRejected(
                    "the volume needs it while the replica on %s does not work".formatted(hosts.get(absent)),
                    () -> finish(() -> waiting.untilChanged(VOLUME)));
            assertEquals(replicas - 1, client.volume(VOLUME).inSync());
            cluster.start(hosts.get(absent));
            awaitVolumes(first(cluster, host));
            assertEquals(replicas - 1, client.volume(VOLUME).inSync());
        });
    }

    @ParameterizedTest
    @CsvSource({"3, 0", "3, 2", "5, 0", "5, 4"})
    void two_moves_at_once_keep_the_number_of_current_copies(int replicas, int absent) throws IOException {
        VolumeSite.run(replicas, cluster -> {
            List<String> hosts = new ArrayList<>(cluster.create(replicas));
            cluster.join("yankee");
            cluster.join("zulu");
            DrivesTest.setRebuildRate(cluster, 1 << 20);
            loseHost(cluster, hosts.remove(absent));
            ClusterClient client = cluster.on("zulu");
            var _ = client.move(VOLUME, hosts.get(0), "yankee", null);
            var _ = client.move(VOLUME, hosts.get(1), "zulu", null);
            finish(() -> new Waiting(client, _ -> {}).untilChanged(VOLUME));
            awaitVolumes(first(cluster, hosts.get(0)));
            awaitVolumes(first(cluster, hosts.get(1)));
            assertEquals(replicas - 1, client.volume(VOLUME).inSync());
        });
    }

    @Test
    void the_wait_for_all_replicas_includes_one_that_is_offline() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            loseHost(cluster, "charlie");
            Waiting waiting = new Waiting(cluster.on("alpha"), _ -> {});
            assertRejected("the command still waits", () -> finish(() -> waiting.untilSettled(VOLUME)));
        });
    }

    @ParameterizedTest
    @ValueSource(strings = {"third host", "third drive", "own host"})
    void a_loss_during_a_move_delays_the_command_only_if_it_is_that_of_the_moving_replica(String lost)
            throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool target = beginMove(cluster, "bravo");
            Waiting waiting = new Waiting(cluster.on("alpha"), _ -> {});
            var _ = Task.start("fault", () -> {
                Time.sleep(Duration.ofSeconds(1));
                if (lost.equals("third drive")) {
                    first(cluster, "charlie").setCondition(SimulatedPool.Condition.DEAD);
                } else {
                    loseHost(cluster, lost.equals("own host") ? "bravo" : "charlie");
                }
                return true;
            });
            if (lost.equals("own host")) {
                assertRejected("the command still waits", () -> finish(() -> waiting.untilChanged(VOLUME)));
            } else {
                finish(() -> waiting.untilChanged(VOLUME));
                assertEquals(List.of(VOLUME), target.volumes());
                assertEquals(List.of(), first(cluster, "bravo").volumes());
            }
        });
    }

    @Test
    void the_move_of_a_failed_replica_to_another_drive_waits_for_its_rebuild() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            SimulatedPool target = add(cluster, "bravo");
            cluster.setReplaceAfter(60);
            first(cluster, "bravo").setCondition(SimulatedPool.Condition.DEAD);
            Time.sleep(Duration.ofSeconds(12));
            ClusterClient client = cluster.on("alpha");
            assertEquals(2, client.move(VOLUME, "bravo", "bravo", null).inSync());
            finish(() -> new Waiting(client, _ -> {}).untilChanged(VOLUME));
            assertEquals(3, client.volume(VOLUME).inSync());
            assertEquals(List.of(VOLUME), target.volumes());
        });
    }

    @Test
    void a_replica_leaves_its_host_while_a_third_has_a_lease_but_no_link() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            cluster.join("delta");
            for (String other : List.of(hosts.get(0), hosts.get(1), "delta")) {
                cluster.site().topology().setCut(hosts.get(2), other, true);
            }
            Time.sleep(Duration.ofSeconds(20));
            ClusterClient client = cluster.on(hosts.get(0));
            var _ = client.move(VOLUME, hosts.get(1), "delta", null);
            finish(() -> new Waiting(client, _ -> {}).untilChanged(VOLUME));
            awaitVolumes(first(cluster, hosts.get(1)));
            assertEquals(2, client.volume(VOLUME).inSync());
        });
    }

    @Test
    void a_drive_move_names_the_member_without_a_lease_for_which_it_waits() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            String host = hosts.getFirst();
            SimulatedPool _ = add(cluster, host);
            cluster.site().topology().setCut(hosts.getLast(), SimulatedEtcd.EXTERNAL, true);
            Time.sleep(Duration.ofSeconds(20));
            String reason = "it waits for %s, which has no lease".formatted(hosts.getLast());
            assertRejected(reason, () -> removeFirstAndWait(cluster, host));
            cluster.awaitAttention(host, reason);
            // The advice works.
            cluster.site().host(hosts.getLast()).stop();
            awaitRemoval(cluster, host);
        });
    }

    @Test
    void a_drain_names_the_volume_whose_primary_has_no_successor() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            loseHost(cluster, hosts.getLast());
            List<String> lines = new ArrayList<>();
            DrainProcedure drain = new DrainProcedure(cluster.on(hosts.getFirst()), hosts.getFirst(), lines::add);
            assertRejected("the command still waits", () -> finish(() -> drain.drain(false, true, true)));
            String expected = "1 primaries left; vm1: ";
            assertTrue(lines.getLast().contains(expected), lines.getLast());
            assertTrue(lines.getLast().contains(hosts.getLast() + " (offline)"), lines.getLast());
        });
    }

    @Test
    void a_replica_that_waits_for_the_comparison_reports_that() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(3);
            cluster.join("delta");
            ClusterClient client = cluster.on(hosts.getFirst());
            var _ = client.move(VOLUME, hosts.getFirst(), "delta", null);
            String note = "the replica leaves %s when the replicas have been compared".formatted(hosts.getFirst());
            // The comparison is short, so this polls without a pause.
            for (VolumeStatus volume = client.volume(VOLUME);
                    !volume.notes().contains(note);
                    volume = client.volume(VOLUME)) {
                assertFalse(volume.settled(), "the move has ended without the note");
            }
        });
    }

    @Test
    void a_queued_rebuild_reports_the_copies_before_it() throws IOException {
        VolumeSite.run(2, cluster -> {
            ClusterClient client = cluster.on("alpha");
            for (String name : List.of("a", "b", "c")) {
                var _ = client.create(name, 16 << 20, 2);
                try (BlockDevice disk =
                        cluster.site().host("alpha").network().open(RemoteOptions.of(new NbdUri(Site.EXPORT, name)))) {
                    // A simulated resync takes about 10 ms for each block.
                    for (int block = 1; block <= 250; block++) {
                        VolumeSite.write(disk, block);
                    }
                }
            }
            cluster.join("charlie");
            DrivesTest.setRebuildRate(cluster, 1 << 20);
            cluster.setReplaceAfter(15);
            cluster.kill("bravo");
            String note = "a new replica waits for its turn: alpha already sends or receives 2 copies";
            var _ = await(() -> client.volume("c").notes(), it -> it.contains(note));
            var _ = await(
                    () -> client.volume("c"), it -> it.settled() && !it.notes().contains(note));
        });
    }
}
