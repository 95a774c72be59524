package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.SIZE;
import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.Json;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Makes volumes unavailable, and runs the commands that their status advises.
@NeedsPeers
class ClusterRecoveryIT {
    private static final Pattern COMMAND = Pattern.compile("run `lockstep ([^`]+)`");

    @TempDir
    Path directory;

    /// Creates `vm1` with block 1 written, and returns its hosts, the primary first.
    private static List<String> create(TestCluster cluster, int replicas) throws Exception {
        VolumeStatus created = cluster.on("a").create("vm1", SIZE, replicas);
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            write(disk, 1);
        }
        return TestCluster.members(created).stream()
                .sorted(Comparator.comparing(host -> !host.equals(created.primary())))
                .toList();
    }

    private static String lockstep(TestCluster cluster, String host, String command) {
        return Tool.succeed((command + " --monitor " + cluster.config(host).control()).split(" ", -1));
    }

    /// Waits until the volume is unavailable with all these causes, and returns that note.
    private static String awaitCause(TestCluster cluster, String host, String... causes) {
        return cluster.awaitVolume(
                        host,
                        "vm1",
                        it -> it.health() == VolumeStatus.Health.UNAVAILABLE
                                && Stream.of(causes).allMatch(it.notes().getFirst()::contains))
                .notes()
                .getFirst();
    }

    /// Runs the command that the status advises for these causes, and returns it.
    private static String followAdvice(TestCluster cluster, String host, String... causes) {
        String note = awaitCause(cluster, host, causes);
        Matcher command = COMMAND.matcher(note);
        assertTrue(command.find(), note);
        String _ = lockstep(cluster, host, command.group(1));
        return command.group(1);
    }

    /// Asserts that the volume serves at once, and has kept some blocks.
    private static void assertServes(TestCluster cluster, String host, int... blocks) throws Exception {
        assertNotEquals(
                VolumeStatus.Health.UNAVAILABLE, cluster.on(host).volume("vm1").health());
        try (RemoteDevice disk = cluster.open(host, "vm1")) {
            assertWritten(disk, blocks);
            write(disk, 9);
        }
    }

    private static void start(TestCluster cluster, String... hosts) throws Exception {
        for (String host : hosts) {
            ClusterService _ = cluster.start(host);
        }
    }

    @Test
    void an_outdated_copy_is_chosen_only_by_force_and_then_overwrites_the_newer_one() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            List<String> hosts = create(cluster, 2);
            String newer = hosts.get(0);
            String outdated = hosts.get(1);
            cluster.stop(outdated);
            try (RemoteDevice disk = cluster.open(newer, "vm1")) {
                write(disk, 2);
            }
            cluster.crash(newer);
            start(cluster, outdated);
            String _ = awaitCause(cluster, outdated, "the copy on %s is outdated".formatted(outdated));

            JsonNode overview = Json.parse(lockstep(cluster, outdated, "volume recover vm1 --json"));
            assertEquals(outdated, overview.path("best").asString());
            for (JsonNode copy : overview.path("copies")) {
                boolean isNewer = copy.path("host").asString().equals(newer);
                assertEquals(isNewer, copy.path("inSyncSet").asBoolean(), overview::toString);
                assertEquals(!isNewer, copy.path("reachable").asBoolean(), overview::toString);
            }
            String table = lockstep(cluster, outdated, "volume recover vm1");
            assertTrue(table.matches("(?s).*\n%s +yes +no +outdated +clean .* best\n.*".formatted(outdated)), table);
            assertRejected("pass --force", () -> cluster.on(outdated).recover("vm1", outdated, false));
            assertRejected("is offline", () -> cluster.on(outdated).recover("vm1", newer, true));
            assertRejected("has no copy", () -> cluster.on(outdated).recover("vm1", "z", true));

            assertTrue(followAdvice(cluster, outdated, "Bring back " + newer).endsWith("--force"));
            assertServes(cluster, outdated, 1);

            start(cluster, newer);
            VolumeStatus _ = cluster.awaitVolume(newer, "vm1", VolumeStatus::settled);
            cluster.stop(outdated);
            try (RemoteDevice disk = cluster.open(newer, "vm1")) {
                assertWritten(disk, 1, 9);
                ByteBuffer discarded = ByteBuffer.allocate(4096);
                disk.read(2 * 4096, discarded);
                assertEquals(ByteBuffer.allocate(4096), discarded.clear());
            }
        }
    }

    @Test
    void either_copy_is_kept_after_a_restored_host_has_served_alone() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            List<String> volumes = List.of("vm1", "vm2");
            serveFromSnapshotOfA(cluster, volumes);
            start(cluster, "b");

            for (int kept = 0; kept < 2; kept++) {
                String volume = volumes.get(kept);
                VolumeStatus split =
                        cluster.awaitVolume("a", volume, it -> commands(it).size() == 2);
                assertRejected("pass --force", () -> cluster.on("a").recover(volume, "b", false));
                String _ = lockstep(cluster, "a", commands(split).get(kept));
                VolumeStatus _ = cluster.awaitVolume("a", volume, VolumeStatus::settled);
                try (RemoteDevice disk = cluster.open("b", volume)) {
                    assertWritten(disk, kept == 0 ? 3 : 2);
                }
            }
        }
    }

    @Test
    void a_replaced_host_keeps_its_replica_if_a_restored_one_has_served_meanwhile() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b")) {
            serveFromSnapshotOfA(cluster, List.of("vm1"));
            cluster.join(cluster.configure("c", 0, "key", cluster.etcd.arbiterOptions()));
            TestCluster.setReplaceAfter(cluster.on("a"), Duration.ofSeconds(1));
            VolumeStatus _ = cluster.awaitVolume("a", "vm1", it -> it.inSync() == 2);

            ClusterService _ = cluster.start("b");

            cluster.awaitAttention("a", "is kept, because it has writes that the volume lacks");
            assertEquals(Set.of("a", "b", "c"), cluster.stored("vm1"));
        }
    }

    /// Creates volumes on a and b. Block 2 is then only on b, which is down, and a has written block 3 alone.
    private void serveFromSnapshotOfA(TestCluster cluster, List<String> volumes) throws Exception {
        for (String volume : volumes) {
            VolumeStatus _ = cluster.on("a").create(volume, SIZE, 2);
        }
        Path snapshot = directory.resolve("snapshot");
        cutPower(cluster);
        Peer.run("cp", "-a", cluster.pool("a").toString(), snapshot.toString()).expectSuccess();
        start(cluster, "a", "b");
        for (String volume : volumes) {
            VolumeStatus _ = cluster.awaitVolume("b", volume, VolumeStatus::settled);
            long before = stampOfB(cluster, volume);
            try (RemoteDevice disk = cluster.open("b", volume)) {
                write(disk, 2);
            }
            await().atMost(Duration.ofMinutes(1)).until(() -> stampOfB(cluster, volume) > before + 2);
        }
        // The stamp also advances if a stall makes the primary continue alone.
        for (String volume : volumes) {
            VolumeStatus _ = cluster.awaitVolume("b", volume, VolumeStatus::settled);
        }
        cutPower(cluster);
        Files.move(cluster.pool("a"), directory.resolve("replaced"));
        Files.move(snapshot, cluster.pool("a"));
        start(cluster, "a");
        for (String volume : volumes) {
            VolumeStatus _ = cluster.on("a").recover(volume, "a", false);
            try (RemoteDevice disk = cluster.open("a", volume)) {
                write(disk, 3);
            }
        }
    }

    /// Kills both hosts so that both stay in the in-sync set.
    private static void cutPower(TestCluster cluster) {
        cluster.etcd.close();
        cluster.crash("a", "b");
        cluster.etcd.restart();
    }

    private static long stampOfB(TestCluster cluster, String volume) throws Exception {
        return Objects.requireNonNull(cluster.on("b")
                .call(VolumeCalls.COPIES, new VolumeCalls.Named(volume))
                .copies()
                .getLast()
                .stamp());
    }

    private static List<String> commands(VolumeStatus status) {
        return COMMAND.matcher(String.join(" ", status.notes()))
                .results()
                .map(it -> it.group(1))
                .toList();
    }

    @Test
    void all_pools_are_moved_to_new_disks_at_once() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a", "b", "c")) {
            List<String> hosts = create(cluster, 3);
            for (String options : List.of("-r", "-a")) {
                if (options.equals("-a")) {
                    cluster.crash("a", "b", "c");
                } else {
                    for (String host : hosts.reversed()) {
                        cluster.stop(host);
                    }
                }
                for (String host : hosts) {
                    Path old = Files.move(cluster.pool(host), directory.resolve(host + options));
                    Peer.run("cp", options, old.toString(), cluster.pool(host).toString())
                            .expectSuccess();
                }
                start(cluster, "a", "b", "c");
                VolumeStatus _ = cluster.awaitVolume("a", "vm1", VolumeStatus::settled);
                assertServes(cluster, "a", 1);
            }
        }
    }

    @Test
    void a_missing_pool_is_named_and_a_replaced_image_serves_only_by_force() throws Exception {
        try (TestCluster cluster = TestCluster.withFastFailover(directory, "a")) {
            List<String> _ = create(cluster, 1);
            String id = cluster.on("a").volume("vm1").id();
            cluster.stop("a");
            Path image = cluster.pool("a").resolve("vm1@" + id).resolve("disk.raw");
            Path backup = Files.copy(image, directory.resolve("backup"));
            // An exact copy would match its checksums.
            Rot.flip(backup, Files.size(backup) - 1);
            Files.move(backup, image, StandardCopyOption.REPLACE_EXISTING);
            Path unmounted = Files.move(cluster.pool("a"), directory.resolve("unmounted"));
            cluster.join(cluster.configure("b", 0, "key", cluster.etcd.arbiterOptions()));
            start(cluster, "a");
            String _ = awaitCause(cluster, "b", "a cannot use its pool", "Bring back a");
            cluster.awaitAttention("b", "mount its disk");

            Files.move(unmounted, cluster.pool("a"));
            assertEquals(
                    "volume recover vm1 --from a --force",
                    followAdvice(cluster, "b", "the copy on a is damaged", "any data"));
            assertServes(cluster, "b", 1);
        }
    }
}
