package dev.lockstep.cluster.simulation.scenario;

import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.VOLUME_BYTES;
import static dev.lockstep.cluster.simulation.scenario.VolumeSite.members;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Slow;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.ClusterCalls;
import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.event.ClusterEvent;
import dev.lockstep.cluster.procedure.MediaVolumes;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.simulation.Site;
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
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// A cluster with so many volumes that its hosts handle the changes of membership records together, and start their
/// replicas in turns.
@Slow
class ManyVolumesTest {
    private static final int VOLUMES = 32;
    private static final int MOVES = 2;

    /// How many replicas a simulated host starts at a time, and for how long each counts.
    private static final int TURNS = 24;

    private static final long TURN_MILLIS = 20_000;

    @Test
    void each_change_of_the_members_is_one_event() throws IOException {
        VolumeSite.run(3, cluster -> {
            ClusterClient client = cluster.on("alpha");
            for (int index = 1; index < VOLUMES; index++) {
                VolumeStatus _ = client.create("idle" + index, VOLUME_BYTES, 1);
            }
            VolumeStatus volume = client.create(VOLUME, VOLUME_BYTES, 2);
            List<String> expected = new ArrayList<>();
            for (int move = 0; move < MOVES; move++) {
                String from = Objects.requireNonNull(volume.primary());
                Set<String> before = members(volume);
                VolumeStatus _ = client.move(VOLUME, from, null, null);
                volume = cluster.awaitVolume(
                        "alpha", it -> it.settled() && !members(it).contains(from));
                String to = members(volume).stream()
                        .filter(it -> !before.contains(it))
                        .findFirst()
                        .orElseThrow();
                expected.add("copying a new replica to " + to);
                expected.add("the new replica on %s is in sync".formatted(to));
            }
            Time.sleep(Duration.ofSeconds(2));
            var query = new ClusterCalls.EventQuery(null, null, "rebuild", null, VOLUME, null, 100);
            assertEquals(
                    expected,
                    client.call(ClusterCalls.EVENTS, query).events().stream()
                            .map(ClusterEvent::message)
                            .toList());
        });
    }

    @Test
    void after_a_crash_of_all_hosts_the_replicas_start_in_turns_and_stay_in_sync() throws IOException {
        VolumeSite.run(3, cluster -> {
            createAndCrash(cluster);
            long crashMs = Time.now().toEpochMilli();
            cluster.start("alpha", "bravo", "charlie");
            cluster.awaitAttention("alpha", "Wait until its replicas have started");
            ClusterClient client = cluster.on("alpha");
            var _ = VolumeSite.await(
                    () -> client.status().volumes(), all -> all.stream().allMatch(VolumeStatus::settled));
            assertTrue(Time.now().toEpochMilli() - crashMs < TURN_MILLIS, "a replica in sync has kept its turn");
            try (BlockDevice disk = cluster.open("bravo")) {
                VolumeSite.assertWritten(disk, 1);
            }
            var query = new ClusterCalls.EventQuery(null, null, "replica", null, null, null, 100);
            assertEquals(
                    List.of("alpha is the primary again", "bravo is the primary again", "charlie is the primary again"),
                    client.call(ClusterCalls.EVENTS, query).events().stream()
                            .map(ClusterEvent::message)
                            .distinct()
                            .sorted()
                            .toList());
        });
    }

    @Test
    void unavailable_volumes_delay_the_others_for_one_turn_and_a_named_one_not_at_all() throws IOException {
        VolumeSite.run(3, cluster -> {
            createAndCrash(cluster);
            cluster.start("alpha");
            ClusterClient client = cluster.on("alpha");
            Task.Work<Long> queued = () -> queued(client);
            var _ = VolumeSite.await(queued, count -> count == VOLUMES - TURNS);
            VolumeStatus _ = client.volume(VOLUME);
            var _ = VolumeSite.await(queued, count -> count == VOLUMES - TURNS - 1);
            var _ = VolumeSite.await(queued, count -> count == 0);
        });
    }

    @Test
    void a_waiting_replica_neither_permits_a_drain_nor_has_lost_its_snapshots() throws IOException {
        VolumeSite.run(3, cluster -> {
            createAndCrash(cluster);
            cluster.start("alpha", "bravo", "charlie");
            ClusterClient client = cluster.on("alpha");
            var _ = VolumeSite.await(
                    () -> notes(client), it -> it.contains("bravo is starting") && it.contains("charlie is starting"));
            assertFalse(notes(client).contains("snapshot delete"));
            VolumeSite.assertRejected("would have 0 of its 3 replicas", () -> client.drain("bravo", false, false));
        });
    }

    @ParameterizedTest
    @ValueSource(strings = {"client", "snapshot", "reader"})
    void a_volume_that_is_needed_skips_the_queue(String user) throws IOException {
        VolumeSite.run(3, cluster -> {
            createAndCrash(cluster);
            // Without the third host, the first turns last for several seconds.
            cluster.start("alpha", "bravo");
            ClusterClient client = cluster.on("alpha");
            var _ = VolumeSite.await(() -> notes(client), it -> it.contains("bravo is starting"));
            Task<?> _ = Task.run(user, () -> {
                switch (user) {
                    case "client" -> cluster.open("alpha").close();
                    case "snapshot" -> snapshot(cluster, "later");
                    default ->
                        VolumeSite.assertWritten(
                                cluster.site()
                                        .host("alpha")
                                        .network()
                                        .open(RemoteOptions.of(new NbdUri(Site.EXPORT, VOLUME + "@first"))),
                                1);
                }
            });
            var _ = VolumeSite.await(() -> queued(client), count -> count == VOLUMES - TURNS - 1);
        });
    }

    @Test
    void iso_images_and_the_sources_of_clones_start_first() throws IOException {
        VolumeSite.run(3, cluster -> {
            create(cluster, VOLUMES);
            ClusterClient client = cluster.on("alpha");
            String digest = MediaVolumes.digest(new MemoryDevice(VOLUME_BYTES));
            String iso = new MediaVolumes(client, cluster.site().host("alpha").network(), _ -> {})
                    .obtain("tools.iso", digest, VOLUME_BYTES, 3, _ -> {});
            // The clone is last in the queue, so its reads cannot start the source.
            var _ = client.call(
                    VolumeCalls.CLONE, new VolumeCalls.CloneVolume("vm2", VOLUME + "@first", null, null, null));
            cluster.kill("alpha", "bravo", "charlie");
            cluster.start("alpha");
            ClusterClient restarted = cluster.on("alpha");
            List<String> waiting = VolumeSite.await(() -> waiting(restarted), it -> it.size() == VOLUMES + 2 - TURNS);
            assertEquals(
                    List.of("vm2"),
                    Stream.of(iso, VOLUME, "vm2").filter(waiting::contains).toList());
        });
    }

    @Test
    void a_recovery_waits_for_the_start_of_another_replica() throws IOException {
        VolumeSite.run(3, cluster -> {
            createAndCrash(cluster);
            cluster.start("alpha");
            ClusterClient client = cluster.on("alpha");
            var _ = cluster.awaitVolume("alpha", it -> it.notes().toString().contains("not flushed before its crash"));
            cluster.start("bravo");
            var _ = VolumeSite.await(() -> notes(client), it -> it.contains("bravo is starting"));
            assertEquals("alpha", client.recover(VOLUME, "alpha", false).primary());
            try (BlockDevice disk = cluster.open("alpha")) {
                VolumeSite.assertWritten(disk, 1);
            }
        });
    }

    @Test
    void a_recovery_skips_the_queue_when_clients_have_taken_all_turns() throws IOException {
        VolumeSite.run(3, cluster -> {
            create(cluster, 2 * TURNS + 1);
            cluster.kill("alpha", "bravo", "charlie");
            cluster.start("alpha");
            ClusterClient client = cluster.on("alpha");
            for (String name : VolumeSite.await(() -> waiting(client), it -> it.size() == TURNS + 1)) {
                if (!name.equals(VOLUME)) {
                    var options = RemoteOptions.of(new NbdUri(Site.EXPORT, name));
                    VolumeSite.assertRejected(
                            "waits for",
                            () -> cluster.site().host("alpha").network().open(options));
                }
            }
            var _ = VolumeSite.await(() -> waiting(client), List.of(VOLUME)::equals);
            assertEquals("alpha", client.recover(VOLUME, "alpha", false).primary());
        });
    }

    @Test
    void a_removal_does_not_advise_deleting_a_volume_whose_replicas_wait() throws IOException {
        VolumeSite.run(3, cluster -> {
            createAndCrash(cluster);
            cluster.start("alpha", "bravo");
            ClusterClient client = cluster.on("alpha");
            var _ = VolumeSite.await(() -> notes(client), it -> it.contains("bravo is starting"));
            VolumeSite.assertRejected("is starting its replicas", () -> client.remove("charlie", true));
        });
    }

    private static long queued(ClusterClient client) throws IOException, InterruptedException {
        return waiting(client).size();
    }

    /// Returns the names of the unavailable volumes of which a replica waits for its turn.
    private static List<String> waiting(ClusterClient client) throws IOException, InterruptedException {
        return client.status().volumes().stream()
                .filter(it -> it.notes().toString().contains("is starting its replicas"))
                .map(VolumeStatus::name)
                .toList();
    }

    /// Returns the notes on [VolumeSite#VOLUME] without naming it, which would start it.
    private static String notes(ClusterClient client) throws IOException, InterruptedException {
        return client.status().volumes().stream()
                .filter(it -> it.name().equals(VOLUME))
                .map(VolumeStatus::notes)
                .toList()
                .toString();
    }

    private static void snapshot(VolumeSite cluster, String name) throws IOException, InterruptedException {
        var _ = cluster.on("alpha")
                .call(
                        SnapshotCalls.CREATE,
                        new SnapshotCalls.Create(List.of(VOLUME + "@" + name), false, false, false));
    }

    private static void createAndCrash(VolumeSite cluster) throws IOException, InterruptedException {
        create(cluster, VOLUMES);
        cluster.kill("alpha", "bravo", "charlie");
    }

    /// Creates volumes, of which [VolumeSite#VOLUME] is the last by name and has a snapshot.
    private static void create(VolumeSite cluster, int count) throws IOException, InterruptedException {
        ClusterClient client = cluster.on("alpha");
        for (int index = 1; index < count; index++) {
            VolumeStatus _ = client.create("idle" + index, VOLUME_BYTES, 3);
        }
        var _ = cluster.create(3);
        snapshot(cluster, "first");
    }
}
