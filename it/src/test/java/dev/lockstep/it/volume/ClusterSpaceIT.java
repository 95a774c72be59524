package dev.lockstep.it.volume;

import static dev.lockstep.it.cluster.TestCluster.assertRejected;
import static dev.lockstep.it.cluster.TestCluster.assertWritten;
import static dev.lockstep.it.cluster.TestCluster.write;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.pool.Pool;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.it.Peer;
import dev.lockstep.it.cluster.TestCluster;
import dev.lockstep.it.cluster.TestSnapshots;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// A cluster whose volumes outgrow their pools.
@NeedsRoot
class ClusterSpaceIT {
    private static final int MIB = 1 << 20;
    private static final long VOLUME_BYTES = 64 * MIB;
    private static final List<String> HOSTS = List.of("a", "b", "c");

    @TempDir
    Path directory;

    private TestCluster cluster;

    @BeforeEach
    void start() throws Exception {
        cluster = new TestCluster(directory);
        for (String host : HOSTS) {
            String pool = Files.createDirectory(cluster.pool(host)).toString();
            Peer.run("mount", "-t", "tmpfs", "-o", "size=32m", "lockstep-test", pool)
                    .expectSuccess();
            cluster.join(cluster.configure(host, 1L << 30, "key", cluster.etcd.arbiterOptions()));
        }
    }

    @AfterEach
    void stop() {
        cluster.close();
        HOSTS.forEach(host -> Peer.run("umount", "--lazy", cluster.pool(host).toString()));
    }

    @Test
    void full_pools_reject_new_blocks_and_recover_after_a_discard() throws Exception {
        VolumeStatus created = cluster.on("a").create("vm1", VOLUME_BYTES, 3);
        List<MemberNode> nodes = HOSTS.stream().map(this::node).toList();
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            write(disk, 1);
            assertEquals(
                    BlockException.Kind.NO_SPACE,
                    assertThrows(BlockException.class, () -> fill(disk, 1, 40)).kind());
            HOSTS.forEach(
                    host -> assertTrue(space(host).freeBytes() >= space(host).reserveBytes() / 2));
            cluster.awaitAttention("b", "writes that need space fail");
            assertWritten(disk, 1);
            fill(disk, 2, 4);

            disk.discard(10 * MIB, 15 * MIB);
            fill(disk, 50, 55);
        }
        cluster.awaitHealthy("a");
        assertEqualImages(created);
        HOSTS.forEach(host -> assertSame(nodes.get(HOSTS.indexOf(host)), node(host)));
    }

    @Test
    void full_pools_keep_their_snapshots_and_recover_when_one_is_deleted() throws Exception {
        VolumeStatus created = cluster.on("a").create("vm1", VOLUME_BYTES, 3);
        List<MemberNode> nodes = HOSTS.stream().map(this::node).toList();
        TestSnapshots snapshots = TestSnapshots.on(cluster, "a");
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            fill(disk, 0, 12);
            var _ = snapshots.create("vm1@old");
            fill(disk, 0, 9);
            var _ = snapshots.create("vm1@middle");
            fill(disk, 0, 5);
            var _ = snapshots.create("vm1@new");
            assertRejected("No space left", () -> fill(disk, 0, 10));
            assertRejected("No space left", () -> disk.discard(0, 12 * MIB));
            assertEqualImages(created);

            snapshots.delete("vm1@middle");
            fill(disk, 0, 7);
            snapshots.assertFilled("vm1@old", 12, 12, 12, 12, 12, 12, 12, 12, 12, 12, 12, 12, 0);
            snapshots.delete("vm1@old");
            fill(disk, 0, 14);
        }
        cluster.awaitHealthy("a");
        snapshots.awaitHolders("vm1", "a", "b", "c");
        for (String host : HOSTS) {
            TestSnapshots.on(cluster, host).assertFilled("vm1@new", 5, 5, 5, 5, 5, 9, 9, 9, 9, 12, 12, 12, 0);
        }
        HOSTS.forEach(host -> assertSame(nodes.get(HOSTS.indexOf(host)), node(host)));
    }

    @Test
    void a_volume_can_write_what_precedes_a_discard_on_full_pools() throws Exception {
        VolumeStatus created = cluster.on("a").create("vm1", VOLUME_BYTES, 3);
        VolumeCalls.Named named = new VolumeCalls.Named("vm1");
        assertRejected("none of its pools is full", () -> cluster.on("b").call(VolumeCalls.USE_RESERVE, named));
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            write(disk, 1);
            var _ = TestSnapshots.on(cluster, "a").create("vm1@old");
            fill(disk, 1, 12);
            for (String host : HOSTS) {
                Path _ = fillPool(host, 2 * MIB);
            }
            assertRejected("No space left", () -> disk.write(40 * MIB, ByteBuffer.allocate(4 * MIB), WriteFlag.NONE));
            // One block needs a before-image, and the other is new.
            write(disk, 1);
            write(disk, 2);
            ByteBuffer cached = ByteBuffer.wrap("x".repeat(MIB / 4).getBytes(StandardCharsets.US_ASCII));
            assertRejected("No space left", () -> disk.write(20 * MIB, cached.duplicate(), WriteFlag.NONE));
            cluster.awaitAttention("b", "`lockstep volume use-reserve vm1`");

            assertEquals(
                    Set.copyOf(HOSTS),
                    cluster.on("b")
                            .call(VolumeCalls.USE_RESERVE, named)
                            .roomBytes()
                            .keySet());
            disk.write(20 * MIB, cached, WriteFlag.NONE);
            disk.discard(MIB, 11 * MIB);
            fill(disk, 50, 53);
        }
        cluster.awaitHealthy("a");
        assertEqualImages(created);
    }

    @Test
    void a_volume_without_its_third_replica_needs_space_for_two_copies() throws Exception {
        cluster.stop("c");
        VolumeStatus _ = cluster.on("a").create("vm1", VOLUME_BYTES, 3);
        try (RemoteDevice disk = cluster.open("a", "vm1")) {
            Path filler = fillPool("b", 2 * MIB);
            assertRejected("No space left", () -> fill(disk, 1, 12));
            cluster.awaitAttention("a", "writes that need space fail");
            Files.delete(filler);
        }
        var _ = cluster.start("c");
        var _ = cluster.awaitVolume(
                "a",
                "vm1",
                it -> it.settled() && node("a").membership().orElseThrow().minReplicas() == 0);
    }

    @Test
    void a_full_primary_hands_over_and_a_second_full_pool_only_fails_writes() throws Exception {
        VolumeStatus created = cluster.on("a").create("vm1", VOLUME_BYTES, 3);
        String first = Objects.requireNonNull(created.primary());
        try (RemoteDevice disk = cluster.open(first, "vm1")) {
            write(disk, 1);
            Path filler = fillPool(first, MIB / 2);
            fill(disk, 1, 4);
            cluster.awaitAttention(first, "on %s: its pool has no space".formatted(first));
            String second = cluster.on(first).volume("vm1").primary();
            assertNotEquals(first, second);

            String third = HOSTS.stream()
                    .filter(host -> !host.equals(first) && !host.equals(second))
                    .findFirst()
                    .orElseThrow();
            Path other = fillPool(third, 0);
            assertRejected("No space left", () -> fill(disk, 4, 6));
            assertWritten(disk, 1);
            Files.delete(other);
            fill(disk, 4, 6);
            Files.delete(filler);
        }
        cluster.awaitHealthy("a");
        assertEqualImages(created);
    }

    @Test
    void a_move_or_an_import_that_does_not_fit_is_rejected() throws Exception {
        String from = Objects.requireNonNull(
                cluster.on("a").create("vm1", VOLUME_BYTES, 1).primary());
        String to = from.equals("a") ? "b" : "a";
        try (RemoteDevice disk = cluster.open(from, "vm1")) {
            fill(disk, 0, 14);
        }
        Path _ = fillPool(to, 17 * MIB);
        await().atMost(Duration.ofMinutes(1))
                .until(() -> cluster.on(to).status().hosts().stream()
                        .anyMatch(it -> it.name().equals(to) && it.freeBytes() <= 17 * MIB));

        assertRejected("has room for 1", () -> cluster.on(to).move("vm1", from, to, null));
        cluster.on(to).delete("vm1", false);
        cluster.awaitStored("vm1", Set.of());
        assertRejected(
                "its pool has no space",
                () -> cluster.on(to).create(new VolumeCalls.Demand("vm2", 0, VOLUME_BYTES, 3), null, export -> {
                    try (RemoteDevice disk = RemoteDevice.open(RemoteOptions.of(export))) {
                        fill(disk, 0, 20);
                    }
                    assertTrue(space(to).freeBytes() >= 3 * MIB);
                }));
        cluster.awaitStored("vm2", Set.of());
    }

    private MemberNode node(String host) {
        return cluster.service(host).nodes().replica("vm1").orElseThrow();
    }

    private Pool.Space space(String host) {
        return Pool.Space.of(cluster.pool(host));
    }

    /// Adds a file that leaves at most some bytes of a pool free. The host may take or release space meanwhile.
    private Path fillPool(String host, int freeBytes) {
        Path filler = cluster.pool(host).resolve("filler");
        await().ignoreExceptionsInstanceOf(IOException.class).until(() -> {
            byte[] excess = new byte[(int) Math.max(0, space(host).freeBytes() - freeBytes)];
            Files.write(filler, excess, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            return space(host).freeBytes() <= freeBytes;
        });
        return filler;
    }

    /// Writes the mebibytes from `from` to before `to`.
    private static void fill(BlockDevice disk, int from, int to) throws BlockException {
        byte[] bytes = new byte[MIB];
        Arrays.fill(bytes, (byte) to);
        for (long at = from; at < to; at++) {
            disk.write(at * MIB, ByteBuffer.wrap(bytes), WriteFlag.NONE);
        }
    }

    private void assertEqualImages(VolumeStatus volume) throws IOException {
        String image = "%s@%s/disk.raw".formatted(volume.name(), volume.id());
        for (String host : HOSTS) {
            assertEquals(
                    -1,
                    Files.mismatch(
                            cluster.pool("a").resolve(image), cluster.pool(host).resolve(image)));
        }
    }
}
