package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.DrivesTest.add;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.assertHealthy;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitRemoval;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitVolumes;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.beginMove;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.first;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.removeFirst;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.report;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertWritten;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.catalog.CatalogStore;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.cluster.catalog.ReplicaDrive;
import dev.lockstep.cluster.procedure.Waiting;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;
import org.junit.jupiter.params.provider.EnumSource;
import org.junit.jupiter.params.provider.ValueSource;

/// Moves of a working replica to another drive of its host.
@Slow
class DriveMirrorTest {
    private static boolean isSwitching(SimulatedHost host) {
        return host.catalog().records(ReplicaDrive.PREFIX, ReplicaDrive.class).values().stream()
                .anyMatch(ReplicaDrive::isSwitching);
    }

    @ParameterizedTest
    @CsvSource({"1, 0", "2, 0", "2, 1", "3, 0", "3, 1"})
    void the_replica_stays_in_sync_while_a_client_writes(int replicas, int index) throws IOException {
        VolumeSite.run(replicas, cluster -> {
            String host = cluster.create(replicas).get(index);
            SimulatedPool target = beginMove(cluster, host);
            CatalogStore store = new CatalogStore(cluster.site().etcd().client("operator"), "operator");
            try (BlockDevice disk = cluster.open("alpha")) {
                while (!first(cluster, host).volumes().isEmpty()) {
                    long began = Time.nanos();
                    write(disk, 2);
                    // The only replica waits for an election.
                    assertTrue(Time.since(began).toSeconds() < (replicas == 1 ? 5 : 2), "the client was blocked");
                    ClusterView view = store.refresh();
                    assertEquals(
                            replicas,
                            view.membership(view.volume(VOLUME))
                                    .orElseThrow()
                                    .inSync()
                                    .size());
                    Time.sleep(Duration.ofMillis(20));
                }
            }
            assertEquals(List.of(VOLUME), target.volumes());
            assertHealthy(cluster, 1, 2);
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void the_other_host_is_lost_during_the_copy_or_the_restart(boolean restarting) throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool _ = beginMove(cluster, "alpha");
            try (BlockDevice disk = cluster.open("alpha")) {
                write(disk, 2);
                while (restarting && !isSwitching(cluster.site().host("alpha"))) {
                    Time.sleep(Duration.ofMillis(20));
                }
                Time.sleep(Duration.ofMillis(200));
                cluster.site().host("bravo").powerOff();
                write(disk, 3);
                assertWritten(disk, 1, 2, 3);
            }
            cluster.start("bravo");
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1, 2, 3);
        });
    }

    @ParameterizedTest
    @EnumSource(names = "WORKING", mode = EnumSource.Mode.EXCLUDE)
    void the_only_replica_serves_while_its_target_fails_and_moves_later(Condition fault) throws IOException {
        VolumeSite.run(1, cluster -> {
            cluster.setReplaceAfter(30);
            var _ = cluster.create(1);
            SimulatedPool target = beginMove(cluster, "alpha");
            target.setCondition(fault);
            try (BlockDevice disk = cluster.open("alpha")) {
                var _ = await(
                        () -> {
                            write(disk, 2);
                            return report(cluster, "alpha").toString();
                        },
                        it -> it.contains("the replica cannot leave the drive"));
            }
            target.setCondition(Condition.WORKING);
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1, 2);
        });
    }

    @Test
    void a_target_that_pauses_keeps_its_copy_and_the_status_names_it() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            // The copy outlasts the time in which the host notices the pause.
            var _ = cluster.on("alpha").resize(VOLUME, 32 << 20);
            SimulatedPool target = add(cluster, "alpha");
            DrivesTest.setRebuildRate(cluster, 1 << 20);
            DrivesTest.removeFirst(cluster, "alpha");
            var _ = cluster.awaitVolume("alpha", it -> it.progress().contains("moving 1"));
            target.setCondition(Condition.HUNG);
            cluster.awaitAttention("alpha", "while its target %s does not respond".formatted(target.path()));
            target.setCondition(Condition.WORKING);
            awaitRemoval(cluster, "alpha");
            String events = Files.readString(target.path().resolve("events.jsonl"));
            assertFalse(events.contains("cannot move"), events);
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_copy_that_has_failed_once_is_repeated_long_before_replace_after() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool target = beginMove(cluster, "alpha");
            target.setCondition(Condition.FAILING);
            cluster.awaitAttention("alpha", "it is repeated after 10 s");
            target.setCondition(Condition.WORKING);
            awaitRemoval(cluster, "alpha");
        });
    }

    @Test
    void the_status_shows_the_progress_and_needs_no_attention() throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool _ = beginMove(cluster, "alpha");
            Set<String> lines = new TreeSet<>();
            while (lines.size() < 3) {
                ClusterStatus status = cluster.on("bravo").status();
                assertEquals(List.of(), status.attention());
                String line = status.unsettled().getFirst().progress();
                assertTrue(line.contains("alpha (moving "), line);
                lines.add(line);
                Time.sleep(Duration.ofMillis(500));
            }
            new Waiting(cluster.on("bravo"), _ -> {}).untilHealthy();
            assertEquals(2, cluster.on("bravo").status().drives().size());
        });
    }

    @Test
    void a_power_cut_during_the_deletion_of_the_old_copy_leaves_nothing() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            String name = VOLUME + "@" + cluster.on("alpha").volume(VOLUME).id();
            SimulatedPool second = add(cluster, "alpha");
            cluster.site().host("alpha").powerOff();
            Files.writeString(
                    Files.createDirectory(second.path().resolve(name + "~")).resolve("disk.raw"), "old");
            cluster.start("alpha");
            awaitVolumes(second);
            assertHealthy(cluster, 1);
        });
    }

    @ParameterizedTest
    @EnumSource(names = {"DEAD", "HUNG"})
    void a_source_that_fails_is_rebuilt_from_another_host(Condition fault) throws IOException {
        VolumeSite.run(2, cluster -> {
            var _ = cluster.create(2);
            SimulatedPool _ = beginMove(cluster, "alpha");
            first(cluster, "alpha").setCondition(fault);
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_cancelled_removal_deletes_the_incomplete_copy() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            SimulatedPool target = beginMove(cluster, "alpha");
            var _ = cluster.on("alpha").removeDrive(null, DriveRecord.FIRST, true);
            awaitVolumes(target);
            assertHealthy(cluster, 1);
            assertEquals(List.of(VOLUME), first(cluster, "alpha").volumes());
        });
    }

    @Test
    void an_unwritable_list_of_drives_delays_the_switch_without_writes_to_etcd() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            SimulatedHost alpha = cluster.site().host("alpha");
            SimulatedPool _ = beginMove(cluster, "alpha");
            Files.delete(alpha.driveList());
            Path obstacle = Files.createDirectories(alpha.driveList().resolve("obstacle"));
            var _ = await(() -> report(cluster, "alpha").toString(), it -> it.contains("cannot write the list"));
            long version = alpha.catalog().version();
            Time.sleep(Duration.ofSeconds(10));
            assertEquals(version, alpha.catalog().version());
            Files.delete(obstacle);
            Files.delete(alpha.driveList());
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void a_complete_copy_counts_if_its_drive_appears_late_and_the_old_one_never() throws IOException {
        VolumeSite.run(1, cluster -> {
            var _ = cluster.create(1);
            SimulatedHost alpha = cluster.site().host("alpha");
            SimulatedPool target = beginMove(cluster, "alpha");
            // The third drive has the catalog.
            SimulatedPool _ = add(cluster, "alpha");
            while (!isSwitching(alpha)) {
                Time.sleep(Duration.ofMillis(10));
            }
            AtomicBoolean wasCut = new AtomicBoolean();
            cluster.site().setInterceptor((host, point, _) -> {
                if (host.equals(alpha) && point == Site.Point.WRITE && !wasCut.getAndSet(true)) {
                    alpha.powerOff();
                }
            });
            var _ = await(wasCut::get, it -> it);
            first(cluster, "alpha").setCondition(Condition.DEAD);
            target.setCondition(Condition.DEAD);
            cluster.start("alpha");
            Time.sleep(Duration.ofSeconds(20));
            target.setCondition(Condition.WORKING);
            awaitRemoval(cluster, "alpha");
            assertHealthy(cluster, 1);
        });
    }

    /// The host starts again without etcd, so its saved catalog may lack the last change.
    @ParameterizedTest
    @ValueSource(ints = {1, 2})
    void a_power_cut_at_each_change_of_the_record_loses_nothing(int replicas) throws IOException {
        AtomicBoolean wasCut = new AtomicBoolean(true);
        for (int step = 1; wasCut.getAndSet(false); step++) {
            AtomicInteger left = new AtomicInteger(step);
            VolumeSite.run(replicas, cluster -> {
                var _ = cluster.create(replicas);
                SimulatedHost alpha = cluster.site().host("alpha");
                SimulatedPool _ = add(cluster, "alpha");
                removeFirst(cluster, "alpha");
                cluster.site().setInterceptor((host, point, _) -> {
                    if (host.equals(alpha)
                            && (point == Site.Point.WRITE || point == Site.Point.WRITTEN)
                            && left.decrementAndGet() == 0) {
                        wasCut.set(true);
                        cluster.site().etcd().setAvailable(false);
                        alpha.powerOff();
                    }
                });
                var _ = await(
                        () -> wasCut.get() || first(cluster, "alpha").volumes().isEmpty(), it -> it);
                cluster.site().setInterceptor((_, _, _) -> {});
                if (wasCut.get()) {
                    boolean wasSwitching = isSwitching(alpha);
                    cluster.start("alpha");
                    Time.sleep(Duration.ofSeconds(10));
                    assertTrue(!wasSwitching
                            || report(cluster, "alpha").volumes().values().stream()
                                    .allMatch(it -> it.node() == null));
                    cluster.site().etcd().setAvailable(true);
                }
                try (BlockDevice disk = cluster.open("alpha")) {
                    write(disk, 2);
                }
                awaitRemoval(cluster, "alpha");
                assertHealthy(cluster, 1, 2);
            });
        }
    }
}
