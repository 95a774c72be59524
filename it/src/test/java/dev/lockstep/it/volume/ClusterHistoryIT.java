package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestSnapshots.MIB;
import static dev.lockstep.it.cluster.TestSnapshots.TIMEOUT;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Extent;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.node.ReplicaSnapshots;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Rot;
import dev.lockstep.it.Tool;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSettings;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.qmp.VolumeSelector;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestInstance;
import org.junit.jupiter.api.io.TempDir;

/// The copies of snapshots, as replicas move and disks rot. The tests share a cluster, each with volumes of its own.
@NeedsPeers
@TestInstance(TestInstance.Lifecycle.PER_CLASS)
class ClusterHistoryIT {
    private static final List<String> HOSTS = List.of("a", "b", "c", "d");
    private static final long SIZE = 8 * MIB;

    private TestCluster cluster;

    @BeforeAll
    void start(@TempDir Path directory) throws Exception {
        cluster = TestCluster.withFastFailover(directory, HOSTS.toArray(String[]::new));
        TestSettings.scrubInterval(cluster.on("a"), 0);
    }

    @AfterAll
    void stop() {
        cluster.close();
    }

    private TestSnapshots on(String host) {
        return TestSnapshots.on(cluster, host);
    }

    private static List<String> secondaries(VolumeStatus volume) {
        return TestCluster.members(volume).stream()
                .filter(host -> !host.equals(volume.primary()))
                .sorted()
                .toList();
    }

    private static String[] holders(VolumeStatus volume) {
        return TestCluster.members(volume).stream().sorted().toArray(String[]::new);
    }

    @Test
    void snapshots_outlive_an_absence_and_all_original_hosts() throws Exception {
        VolumeStatus volume = cluster.on("a").create("moved", SIZE, 2);
        String first = Objects.requireNonNull(volume.primary());
        String second = secondaries(volume).getFirst();
        on(first).fill("moved", 1, 1, 1);
        var _ = on(first).create("moved@one");
        cluster.stop(second);
        on(first).fill("moved", 2, 2);
        var _ = on(first).create("moved@two");
        // The resync skips this data, which has changed and changed back.
        on(first).fill("moved", 1, 3);
        var _ = cluster.start(second);
        on(first).awaitHolders("moved", holders(volume));
        on(second).assertFilled("moved@one", 1, 1, 1, 0);
        on(second).assertFilled("moved@two", 2, 2, 1, 0);

        List<String> others = new ArrayList<>(HOSTS);
        others.removeAll(List.of(first, second));
        var _ = cluster.on(first).move("moved", first, others.get(0), null);
        cluster.awaitStored("moved", Set.of(second, others.get(0)));
        on(first).fill("moved", 4, 4, 4, 4);
        cluster.awaitVolume(first, "moved", VolumeStatus::settled);
        var _ = cluster.on(first).move("moved", second, others.get(1), null);
        cluster.awaitStored("moved", Set.copyOf(others));

        on(first).awaitHolders("moved", others.toArray(String[]::new));
        for (String host : others) {
            on(host).assertFilled("moved@one", 1, 1, 1, 0);
            on(host).assertFilled("moved@two", 2, 2, 1, 0);
        }
        assertEquals(List.of(), verify("moved", 0));
    }

    /// Runs `volume verify`, and returns the lines that report faults.
    private List<String> verify(String volume, int status, String... options) {
        List<String> arguments = new ArrayList<>(List.of("volume", "verify", volume));
        arguments.addAll(List.of("--monitor", cluster.config("a").monitor().toString()));
        arguments.addAll(List.of(options));
        Peer.Result result = Tool.run(arguments.toArray(String[]::new));
        assertEquals(status, result.exit(), result::toString);
        return result.output()
                .lines()
                .filter(line -> line.matches("(\\S+@.*|\\d+ \\d+ .*)"))
                .toList();
    }

    private Path home(String host, VolumeStatus volume) {
        return cluster.pool(host).resolve(volume.name() + "@" + volume.id());
    }

    private Path largestSegment(String host, VolumeStatus volume) throws IOException {
        try (Stream<Path> files = Files.list(home(host, volume).resolve("state.snapshots"))) {
            return files.max(Comparator.comparingLong(file -> file.toFile().length()))
                    .orElseThrow();
        }
    }

    @Test
    void a_verification_repairs_rot_in_images_and_before_images_and_replaces_damaged_segments() throws Exception {
        VolumeStatus volume = cluster.on("a").create("rotten", SIZE, 3);
        String primary = Objects.requireNonNull(volume.primary());
        String secondary = secondaries(volume).getFirst();
        on("a").fill("rotten", 1, 0, 1, 1);
        var _ = on("a").create("rotten@one");
        Rot.keepingChecksum(home(primary, volume).resolve("disk.raw"), MIB);
        on("a").fill("rotten", 2, 2, 2);
        var _ = on("a").create("rotten@two");
        Rot.keepingChecksum(home(primary, volume).resolve("disk.raw"), 3 * MIB);
        Rot.keepingChecksum(home(secondary, volume).resolve("disk.raw"), 3 * MIB + 8192);

        String saved = "rotten@one %d \\d+ %s ".formatted(MIB, primary);
        List<String> found = verify("rotten", 1);
        assertTrue(found.stream().anyMatch(it -> it.matches(saved + "differs")), found::toString);
        List<String> repairs = verify("rotten", 0, "--repair");
        assertEquals(
                List.of("%d 4096 %s".formatted(3 * MIB, primary), "%d 4096 %s".formatted(3 * MIB + 8192, secondary)),
                repairs.stream().filter(it -> !it.matches(saved + "repaired")).toList());
        assertEquals(List.of(), verify("rotten", 0));
        assertCopies(volume);

        Rot.flip(largestSegment(primary, volume), 100_000);
        Rot.flip(largestSegment(secondary, volume), 100_000);
        assertEquals(
                Set.of("rotten@one %s damaged".formatted(primary), "rotten@one %s damaged".formatted(secondary)),
                Set.copyOf(verify("rotten", 1)));
        on("a").awaitHolders("rotten", holders(volume));
        await().atMost(TIMEOUT).untilAsserted(() -> assertEquals(List.of(), verify("rotten", 0)));
        assertCopies(volume);

        // An incremental backup reads the repaired blocks again, from whichever host.
        var _ = on("a").create("rotten@three");
        on("a").awaitHolders("rotten", holders(volume));
        for (String host : holders(volume)) {
            ReplicaSnapshots copies = cluster.service(host)
                    .nodes()
                    .replica(new VolumeSelector("rotten", volume.id()).toString())
                    .orElseThrow()
                    .snapshots();
            List<Extent> changes = copies.changes(
                    copies.list().get(1).id(), copies.list().get(2).id(), 0);
            assertEquals(3 * MIB, changes.getFirst().offset());
        }
    }

    @Test
    void the_scrub_finds_damage_in_the_snapshots_of_a_single_replica() throws Exception {
        VolumeStatus volume = cluster.on("a").create("single", SIZE, 1);
        String host = Objects.requireNonNull(volume.primary());
        on(host).fill("single", 1);
        var _ = on(host).create("single@old");
        on(host).fill("single", 2);
        var _ = on(host).create("single@rotten");
        on(host).fill("single", 3, 3);
        var _ = on(host).create("single@new");
        Path segment;
        try (Stream<Path> files = Files.list(home(host, volume).resolve("state.snapshots"))) {
            segment = files.filter(file -> file.toFile().length() > MIB && byteAt(file, 100_000) == 2)
                    .findAny()
                    .orElseThrow();
        }
        Rot.flip(segment, 100_000);
        TestSettings.scrubInterval(cluster.on("a"), 1);
        try {
            cluster.awaitAttention(host, "every copy of single@old, single@rotten is lost or damaged");
        } finally {
            TestSettings.scrubInterval(cluster.on("a"), 0);
        }
        on(host).delete("single@rotten");
        on(host).awaitHolders("single", host);
        on(host).assertFilled("single@old", 1, 0);
    }

    @Test
    void a_revert_finds_damage_in_all_copies_before_it_writes() throws Exception {
        VolumeStatus volume = cluster.on("a").create("twice", SIZE, 2);
        on("a").fill("twice", 1);
        var _ = on("a").create("twice@rotten");
        on("a").fill("twice", 2);
        var _ = on("a").create("twice@new");
        for (String host : holders(volume)) {
            try (Stream<Path> files = Files.list(home(host, volume).resolve("state.snapshots"))) {
                Rot.flip(
                        files.filter(file -> file.toFile().length() > MIB && byteAt(file, 100_000) == 1)
                                .findAny()
                                .orElseThrow(),
                        100_000);
            }
        }
        TestCluster.assertRejected("no running replica has twice@rotten", () -> on("a").revert("twice@rotten"));
        on("a").assertFilled("twice", 2);
        on("a").delete("twice@rotten");
    }

    @Test
    void a_removed_journal_is_copied_again_at_the_rebuild_rate() throws Exception {
        VolumeStatus volume = cluster.on("a").create("removed", SIZE, 2);
        String host = secondaries(volume).getFirst();
        on(host).fill("removed", 1, 1, 1, 1);
        var _ = on(host).create("removed@one");
        on(host).fill("removed", 2, 2, 2);
        TestSettings.rebuildRate(cluster.on("a"), MIB);
        try {
            Files.move(
                    home(host, volume).resolve("state.snapshots"),
                    home(host, volume).resolve("elsewhere"));
            long began = System.nanoTime();
            on(host).fill("removed", 3, 3, 3, 3);
            await().atMost(TIMEOUT).until(() -> Files.exists(home(host, volume).resolve("state.snapshots")));
            on(host).awaitHolders("removed", holders(volume));
            assertTrue(Duration.ofNanos(System.nanoTime() - began).toSeconds() >= 4);
        } finally {
            TestSettings.rebuildRate(cluster.on("a"), 0);
        }
        assertEquals(List.of(), verify("removed", 0));
        on(host).assertFilled("removed@one", 1, 1, 1, 1);
    }

    @Test
    void the_last_copy_of_a_snapshot_outlives_a_suspected_image() throws Exception {
        VolumeStatus volume = cluster.on("a").create("touched", SIZE, 1);
        String host = Objects.requireNonNull(volume.primary());
        on(host).fill("touched", 1, 1);
        var _ = on(host).create("touched@one");
        on(host).fill("touched", 2);
        for (boolean accepted : List.of(true, false)) {
            cluster.stop(host);
            // The checksums would acquit an image with only another time. The journal has the changed block.
            Path image = home(host, volume).resolve("disk.raw");
            Rot.flip(image, 0);
            Files.setLastModifiedTime(image, FileTime.fromMillis(accepted ? 0 : 1000));
            var _ = cluster.start(host);
            cluster.awaitAttention(host, "snapshot recover touched@one --from " + host);
            if (accepted) {
                var _ = cluster.on("d").call(SnapshotCalls.RECOVER, new SnapshotCalls.Recover("touched@one", host));
                on(host).assertFilled("touched@one", 1, 1);
            }
            var _ = cluster.on(host).call(VolumeCalls.RECOVER, new VolumeCalls.Recover("touched", host, true));
            on(host).assertFilled("touched@one", 1, 1);
        }
        cluster.awaitVolume(host, "touched", VolumeStatus::settled);
    }

    @Test
    void a_lost_block_costs_a_snapshot_and_its_clone_only_that_block() throws Exception {
        VolumeStatus volume = cluster.on("a").create("holed", SIZE, 2);
        on("a").fill("holed", 1, 1, 1);
        var _ = on("a").create("holed@one");
        for (String host : holders(volume)) {
            Rot.flip(home(host, volume).resolve("disk.raw"), 2 * MIB);
        }
        Rot.flip(home(secondaries(volume).getFirst(), volume).resolve("disk.raw"), MIB);
        on("a").fill("holed", 2, 2, 2);
        cluster.awaitAttention("a", "some blocks of holed@one are lost");
        var _ = cluster.on("a")
                .call(VolumeCalls.CLONE, new VolumeCalls.CloneVolume("copy", "holed@one", null, null, null));
        for (String export : List.of("holed@one", "copy")) {
            try (RemoteDevice disk = on("a").open(export)) {
                assertThrows(IOException.class, () -> disk.read(2 * MIB, ByteBuffer.allocate(8192)));
                assertBlock(disk, 2 * MIB + 4096, 1);
                TestSnapshots.assertFilled(disk, 1, 1);
            }
        }
        cluster.awaitAttention("a", "has lost 4096 bytes at offset " + 2 * MIB);
        on("a").fill("copy", 3, 3, 3);
        cluster.awaitVolume("a", "copy", VolumeStatus::settled);

        // The secondary fetches the block that only it has lost.
        await().atMost(TIMEOUT)
                .untilAsserted(() ->
                        TestCluster.assertRejected("4 KiB of holed@one are lost", () -> on("a").revert("holed@one")));
        var _ = cluster.on("a").call(SnapshotCalls.REVERT, new SnapshotCalls.Revert("holed@one", false, false, true));
        try (RemoteDevice disk = on("a").open("holed")) {
            TestSnapshots.assertFilled(disk, 1, 1);
            assertBlock(disk, 2 * MIB, 0);
            assertBlock(disk, 2 * MIB + 4096, 1);
        }
    }

    private static void assertBlock(RemoteDevice disk, long offset, int value) throws IOException {
        ByteBuffer found = ByteBuffer.allocate(4096);
        disk.read(offset, found);
        assertEquals(TestSnapshots.content(value).limit(4096), found.clear());
    }

    private static int byteAt(Path file, long offset) {
        try (var open = new RandomAccessFile(file.toFile(), "r")) {
            open.seek(offset);
            return open.read();
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    private void assertCopies(VolumeStatus volume) throws IOException {
        for (String host : holders(volume)) {
            on(host).assertFilled("rotten@one", 1, 0, 1, 1, 0);
            on(host).assertFilled("rotten@two", 2, 2, 2, 1, 0);
        }
    }
}
