package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.DrivesTest.add;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.assertHealthy;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitRemoval;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.awaitVolumes;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.first;
import static dev.lockstep.cluster.simulation.scenario.DrivesTest.removeFirst;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.assertRejected;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.await;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.write;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.catalog.DriveRequest;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.SimulatedPool;
import dev.lockstep.cluster.simulation.SimulatedPool.Condition;
import dev.lockstep.cluster.simulation.Site;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Demand;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// The choice among spare hosts and a host's own drives. A drive has 64 MiB, of which a copy leaves 8 free.
@Slow
class DrivePlacementTest {
    private static final long MIB = 1 << 20;

    private static String spare(List<String> hosts) {
        return Site.NAMES.stream().filter(it -> !hosts.contains(it)).findFirst().orElseThrow();
    }

    /// Gives the volume 20 MiB of data, and the spare host room for 12, although the volume's size would fit.
    private static void crowdSpare(VolumeSite cluster, List<String> hosts) throws InterruptedException {
        hosts.forEach(it -> first(cluster, it).setReplicaBytes(20 * MIB));
        cluster.site().host(spare(hosts)).occupy(44 * MIB);
        Time.sleep(Duration.ofSeconds(3));
    }

    private static void setRebalancing(VolumeSite cluster, boolean on) throws IOException, InterruptedException {
        var _ = cluster.on("alpha").call(ClusterCalls.SET, new ClusterCalls.Settings(null, null, null, null, on, 5L));
    }

    private static VolumeStatus move(
            VolumeSite cluster, String from, @Nullable String to, @Nullable SimulatedPool drive)
            throws IOException, InterruptedException {
        String path = drive == null ? null : drive.path().toString();
        return cluster.on("alpha").call(VolumeCalls.MOVE, new VolumeCalls.Move(VOLUME, from, to, path));
    }

    /// Checks that the catalog has no request, and then does not change for five minutes.
    private static void assertStable(VolumeSite cluster) throws InterruptedException {
        Time.sleep(Duration.ofSeconds(30));
        long version = cluster.site().host("alpha").catalog().version();
        assertEquals(Map.of(), cluster.site().host("alpha").catalog().entries(DriveRequest.PREFIX));
        Time.sleep(Duration.ofMinutes(5));
        assertEquals(version, cluster.site().host("alpha").catalog().version());
    }

    private static List<Advice> advice(VolumeSite cluster, Action action) throws IOException, InterruptedException {
        return cluster.on("alpha").status().problems().stream()
                .flatMap(it -> it.advice().stream())
                .flatMap(it -> it.alternatives().stream())
                .filter(it -> it.action() == action)
                .toList();
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_spare_host_without_room_does_not_keep_a_replica_from_the_replacement_of_its_drive(boolean dead)
            throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            String host = hosts.getLast();
            crowdSpare(cluster, hosts);
            SimulatedPool next = add(cluster, host);
            first(cluster, host).setCondition(dead ? Condition.DEAD : Condition.WORKING);
            removeFirst(cluster, host);
            awaitVolumes(next, VOLUME);
            awaitRemoval(cluster, host);
            assertHealthy(cluster, 1);
            assertEquals(Set.copyOf(hosts), members(cluster.on("alpha").volume(VOLUME)));
        });
    }

    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void a_replica_returns_to_its_host_if_the_spare_host_turns_out_to_fail(boolean dead) throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.setReplaceAfter(15);
            List<String> hosts = cluster.create(2);
            String host = hosts.getLast();
            SimulatedPool next = add(cluster, host);
            first(cluster, spare(hosts)).setCondition(Condition.FAILING);
            first(cluster, host).setCondition(dead ? Condition.DEAD : Condition.WORKING);
            removeFirst(cluster, host);
            var _ = cluster.awaitVolume("alpha", it -> members(it).contains(spare(hosts)));
            awaitVolumes(next, VOLUME);
            awaitRemoval(cluster, host);
            assertHealthy(cluster, 1);
        });
    }

    @Test
    void the_status_names_a_spare_host_without_room_and_the_rebuild_begins_when_it_has_some() throws IOException {
        VolumeSite.run(3, cluster -> {
            cluster.setReplaceAfter(10);
            List<String> hosts = cluster.create(2);
            String lost =
                    hosts.stream().filter(it -> !it.equals("alpha")).findFirst().orElseThrow();
            crowdSpare(cluster, hosts);
            assertRejected("of space on " + spare(hosts), () -> move(cluster, lost, null, null));
            cluster.site().host(spare(hosts)).occupy(36 * MIB + MIB / 2);
            cluster.kill(lost);
            Time.sleep(Duration.ofSeconds(40));
            VolumeStatus waiting = cluster.on("alpha").volume(VOLUME);
            assertEquals(Set.copyOf(hosts), members(waiting));
            assertTrue(waiting.notes().toString().contains("of space on " + spare(hosts)), waiting::toString);

            // The host does not publish so small a change.
            cluster.site().host(spare(hosts)).occupy(35 * MIB + MIB / 2);
            assertHealthy(cluster, 1);
        });
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2, 3})
    void following_the_advice_to_add_space_ends_the_lack_of_it_without_rebalancing(int replicas) throws IOException {
        VolumeSite.run(3, cluster -> {
            setRebalancing(cluster, false);
            for (String host : Site.NAMES.subList(0, 3)) {
                var _ = cluster.on("alpha")
                        .addDrive(
                                host,
                                cluster.site().host(host).plugDrive().path().toString(),
                                "ssd",
                                false);
            }
            Set<String> hosts =
                    members(cluster.on("alpha").create(new Demand(VOLUME, 0, VOLUME_BYTES, replicas, "ssd")));
            hosts.forEach(it -> cluster.site().host(it).drives().getLast().setCondition(Condition.FULL));
            Time.sleep(Duration.ofSeconds(10));

            List<Advice> remedies = advice(cluster, Action.ADD_SPACE);
            for (String host : hosts) {
                Advice remedy = remedies.stream()
                        .filter(it -> host.equals(it.host()))
                        .findFirst()
                        .orElseThrow();
                var _ = cluster.on("alpha")
                        .addDrive(
                                host,
                                cluster.site().host(host).plugDrive().path().toString(),
                                String.valueOf(remedy.driveClass()),
                                false);
            }
            for (String host : hosts) {
                awaitVolumes(cluster.site().host(host).drives().getLast(), VOLUME);
            }
            var _ = cluster.awaitVolume("alpha", VolumeStatus::settled);
            try (BlockDevice disk = cluster.open("alpha")) {
                write(disk, 2);
            }
            assertHealthy(cluster, 2);
            assertStable(cluster);
        });
    }

    @Test
    void a_full_drive_is_relieved_by_the_next_drive_if_the_best_one_fails() throws IOException {
        VolumeSite.run(3, cluster -> {
            String host = cluster.create(3).getLast();
            add(cluster, host).setCondition(Condition.FAILING);
            SimulatedPool sound = add(cluster, host);
            sound.setOtherBytes(20 * MIB);
            Time.sleep(Duration.ofSeconds(3));
            cluster.site().host(host).occupy(57 * MIB);
            awaitVolumes(sound, VOLUME);
            assertHealthy(cluster, 1);
            awaitVolumes(first(cluster, host));
        });
    }

    @Test
    void rebalancing_relieves_a_filling_drive_within_its_host_unless_it_is_off() throws IOException {
        VolumeSite.run(3, cluster -> {
            setRebalancing(cluster, false);
            String host = cluster.create(3).getLast();
            SimulatedPool next = add(cluster, host);
            cluster.site().host(host).occupy(52 * MIB);
            assertStable(cluster);
            assertEquals(List.of(), next.volumes());
            setRebalancing(cluster, true);
            awaitVolumes(first(cluster, host));
            assertHealthy(cluster, 1);
            assertStable(cluster);
            assertEquals(List.of(VOLUME), next.volumes());
        });
    }

    @Test
    void an_operator_moves_a_replica_between_the_drives_of_its_host_and_to_a_drive_of_another() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            String host = hosts.getLast();
            assertRejected("no other drive", () -> move(cluster, host, host, null));
            SimulatedPool second = add(cluster, host);
            SimulatedPool third = add(cluster, host);
            third.setOtherBytes(56 * MIB);
            SimulatedPool remote = add(cluster, spare(hosts));
            remote.setOtherBytes(20 * MIB);
            Time.sleep(Duration.ofSeconds(3));
            assertRejected("has room for 0", () -> move(cluster, host, host, third));
            assertRejected("on that drive already", () -> move(cluster, host, null, first(cluster, host)));
            assertRejected("has no drive", () -> move(cluster, host, host, remote));

            assertFalse(move(cluster, host, host, null).settled());
            assertHealthy(cluster, 1);
            assertEquals(List.of(VOLUME), second.volumes());
            awaitVolumes(first(cluster, host));
            var _ = move(cluster, host, null, first(cluster, host));
            awaitVolumes(second);
            assertHealthy(cluster, 1);

            var _ = move(cluster, host, spare(hosts), remote);
            assertHealthy(cluster, 1);
            assertEquals(List.of(VOLUME), remote.volumes());
            assertStable(cluster);
        });
    }

    @Test
    void a_request_that_cannot_be_completed_shows_in_the_status_until_it_is_withdrawn() throws IOException {
        VolumeSite.run(3, cluster -> {
            String host = cluster.create(3).getLast();
            SimulatedPool second = add(cluster, host);
            second.setCondition(Condition.FAILING);
            Time.sleep(Duration.ofSeconds(3));
            var _ = move(cluster, host, host, second);
            Time.sleep(Duration.ofSeconds(60));
            VolumeStatus stuck = cluster.on("alpha").volume(VOLUME);
            assertTrue(stuck.members().stream().anyMatch(it -> it.moveObstacle() != null), stuck::toString);
            var _ = move(cluster, host, host, first(cluster, host));
            assertHealthy(cluster, 1);
        });
    }

    @ParameterizedTest
    @ValueSource(strings = {"move", "move to a drive", "set", "drain"})
    void a_command_that_waits_for_a_measurement_delays_no_other(String command) throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            String host =
                    hosts.stream().filter(it -> !it.equals("alpha")).findFirst().orElseThrow();
            SimulatedPool next = add(cluster, host);
            Time.sleep(Duration.ofSeconds(3));
            AtomicBoolean isMeasuring = new AtomicBoolean();
            cluster.site().setInterceptor((receiver, point, name) -> {
                if (point == Site.Point.REQUEST && name.endsWith("-usage") && !isMeasuring.getAndSet(true)) {
                    try {
                        Time.sleep(Duration.ofSeconds(8));
                    } catch (InterruptedException _) {
                        Thread.currentThread().interrupt();
                    }
                }
            });
            Task<?> slow = Task.run(command, () -> {
                switch (command) {
                    case "move" -> move(cluster, host, null, null);
                    case "move to a drive" -> move(cluster, host, host, next);
                    case "set" ->
                        cluster.on("alpha")
                                .call(VolumeCalls.SET, new VolumeCalls.Settings(VOLUME, 3L, null, null, null));
                    default -> cluster.on("alpha").drain(host, true, false);
                }
            });
            var _ = await(isMeasuring::get, it -> it);
            long began = Time.nanos();
            setRebalancing(cluster, false);
            assertTrue(Time.since(began).toSeconds() < 2, "the second command has waited");
            var _ = slow.await();
        });
    }

    @Test
    void of_two_moves_at_once_only_one_gets_the_space() throws IOException {
        VolumeSite.run(3, cluster -> {
            var _ = cluster.create(3);
            var _ = cluster.on("alpha").create("other", VOLUME_BYTES, 3);
            SimulatedPool next = add(cluster, "bravo");
            first(cluster, "bravo").setReplicaBytes(15 * MIB);
            next.setOtherBytes(34 * MIB);
            Time.sleep(Duration.ofSeconds(3));
            List<Task<Boolean>> moves = Stream.of(VOLUME, "other")
                    .map(name -> Task.start(name, () -> {
                        try {
                            var _ = cluster.on("alpha")
                                    .call(VolumeCalls.MOVE, new VolumeCalls.Move(name, "bravo", "bravo", null));
                            return true;
                        } catch (IOException e) {
                            assertTrue(String.valueOf(e.getMessage()).contains("has room for"), e::toString);
                            return false;
                        }
                    }))
                    .toList();
            assertTrue(moves.getFirst().await() ^ moves.getLast().await());
        });
    }

    @ParameterizedTest
    @ValueSource(ints = {1, 2})
    void the_status_advises_only_to_wait_while_the_primary_restarts_on_its_new_drive(int replicas) throws IOException {
        VolumeSite.run(3, cluster -> {
            String host = cluster.create(replicas).getFirst();
            var _ = move(cluster, host, host, add(cluster, host));
            Set<String> notes = new TreeSet<>();
            while (!first(cluster, host).volumes().isEmpty()) {
                cluster.on("alpha").volume(VOLUME).notes().stream()
                        .filter(it -> it.contains("unavailable"))
                        .forEach(notes::add);
                Time.sleep(Duration.ofMillis(20));
            }
            assertTrue(replicas > 1 || !notes.isEmpty());
            assertTrue(notes.stream().allMatch(it -> it.endsWith("its drive has restarted")), notes::toString);
        });
    }

    @Test
    void the_status_of_a_volume_does_not_measure_a_spare_host_that_has_not_reported() throws IOException {
        VolumeSite.run(3, cluster -> {
            List<String> hosts = cluster.create(2);
            cluster.kill(hosts.getLast());
            Set<String> calls = new TreeSet<>();
            cluster.site().setInterceptor((receiver, point, name) -> {
                if (point == Site.Point.REQUEST && receiver.name().equals(spare(hosts))) {
                    calls.add(name);
                    throw new IOException("lost");
                }
            });
            var _ = cluster.on(hosts.getFirst()).volume(VOLUME);
            assertTrue(calls.contains("x-host-report") && !calls.contains("x-host-usage"), calls::toString);
        });
    }

    @Test
    void the_advice_to_add_a_drive_has_its_class() throws IOException {
        VolumeSite.run(3, cluster -> {
            SimulatedPool ssd = cluster.site().host("bravo").plugDrive();
            var _ = cluster.on("alpha").addDrive("bravo", ssd.path().toString(), "ssd", false);
            var _ = cluster.on("alpha").create(new Demand(VOLUME, 0, VOLUME_BYTES, 1, "ssd"));
            var _ = cluster.on("alpha").removeDrive("bravo", ssd.path().toString(), false);
            List<Advice> found = await(() -> advice(cluster, Action.ADD_DRIVE), it -> !it.isEmpty());
            assertEquals("ssd", found.getFirst().driveClass());
        });
    }
}
