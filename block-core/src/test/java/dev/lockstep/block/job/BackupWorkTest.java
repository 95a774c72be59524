package dev.lockstep.block.job;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.memory.NullDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class BackupWorkTest {
    private static final long HUGE = 64L << 40;

    private final Graph graph = new Graph();
    private final AtomicLong requests = new AtomicLong();

    /// Adds an unallocated node that reads as zeroes and counts extent queries.
    private Node add(String name) throws BlockException {
        BlockDevice empty = new FilterDevice(new NullDevice(HUGE, Duration.ZERO, true)) {
            @Override
            public List<Extent> extents(long offset, long length) {
                requests.incrementAndGet();
                return List.of(new Extent(offset, length, Extent.Kind.HOLE, 0));
            }
        };
        Node node = new Node(name, "null-co", "", empty, Map.of());
        graph.add(node);
        return node;
    }

    private BackupWork backup(int layers) throws BlockException {
        LiveOptions options =
                new LiveOptions(graph, "b", layers, LiveOptions.Requests.DEFAULT, "", Duration.ofMinutes(1));
        return new BackupWork(options, add("source"), add("target"), JobFixture.BACKUP);
    }

    private static @Nullable BlockException run(BackupWork work) {
        LiveJob job = new LiveJob("b", "backup", JobTerms.ALONE, work, new ReadyListener());
        job.start();
        job.awaitEnd();
        return job.error();
    }

    private void begin(BackupWork work, boolean commits) throws BlockException {
        try (Change change = graph.change(Duration.ofMinutes(1), work.touched().toArray(Node[]::new))) {
            work.begin(change);
            if (commits) {
                change.commit();
            }
        }
    }

    @ParameterizedTest
    @ValueSource(booleans = {false, true})
    void a_backup_without_a_committed_begin_fails(boolean rolledBack) throws Exception {
        BackupWork work = backup(LiveOptions.ALL);
        if (rolledBack) {
            begin(work, false);
        }
        assertTrue(String.valueOf(run(work)).contains("BackupWork.begin"));
        assertEquals(2, graph.nodes().size());
    }

    @Test
    void a_cluster_that_is_saved_during_the_last_flush_of_an_aborted_backup_is_not_copied() throws Exception {
        Node source = new Node("source", "memory", "", new MemoryDevice(64 << 10), Map.of());
        graph.add(source);
        Gate guest = graph.connect(source, "guest", Access.shared(false));
        BlockDevice racing = new FilterDevice(new MemoryDevice(64 << 10)) {
            @Override
            public void flush() throws BlockException {
                guest.write(0, ByteBuffer.allocate(512), WriteFlag.NONE);
            }
        };
        Node target = new Node("target", "memory", "", racing, Map.of());
        graph.add(target);
        var options =
                new LiveOptions(graph, "j", LiveOptions.ALL, LiveOptions.Requests.DEFAULT, "", Duration.ofMinutes(1));
        BackupWork backup = new BackupWork(options, source, target, JobFixture.BACKUP);
        try (Change change =
                graph.change(options.drainTimeout(), backup.touched().toArray(Node[]::new))) {
            backup.begin(change);
            change.commit();
        }
        AtomicLong left = new AtomicLong();
        backup.setListener(_ -> left.set(backup.left(64 << 10).count()));
        backup.abort();
        assertEquals(1, left.get());
    }

    @Test
    void a_backup_of_an_empty_top_image_asks_for_extents_in_long_ranges() throws Exception {
        BackupWork work = backup(1);
        begin(work, true);
        assertNull(run(work));
        assertTrue(requests.get() <= HUGE >> 33, requests::toString);
    }

    @Test
    void an_incremental_backup_asks_for_the_extents_of_dirty_ranges_only() throws Exception {
        BackupWork work = backup(LiveOptions.ALL);
        ClusterBitmap dirty = new ClusterBitmap(HUGE >> 16);
        dirty.set(dirty.size() / 2);
        work.copyOnly(dirty, 1 << 16);
        begin(work, true);
        assertNull(run(work));
        assertTrue(requests.get() < 10, requests::toString);
    }

    @Test
    void an_incremental_backup_writes_only_dirty_clusters_of_a_fragmented_disk_in_use() throws Exception {
        int cluster = 1 << 16;
        BlockDevice fragmented = new FilterDevice(new MemoryDevice(8L * cluster)) {
            @Override
            public List<Extent> extents(long offset, long length) {
                return LongStream.iterate(offset, at -> at < offset + length, at -> at + 4096)
                        .limit(21)
                        .mapToObj(at -> Extent.of(at, 4096, Extent.Kind.DATA))
                        .toList();
            }
        };
        byte[] ones = new byte[8 * cluster];
        Arrays.fill(ones, (byte) 1);
        fragmented.write(0, ByteBuffer.wrap(ones), WriteFlag.NONE);
        Node source = new Node("source", "memory", "", fragmented, Map.of());
        Node target = new Node("target", "memory", "", new MemoryDevice(8L * cluster), Map.of());
        graph.add(source);
        graph.add(target);
        Gate guest = graph.connect(source, false);
        LiveOptions options =
                new LiveOptions(graph, "b", LiveOptions.ALL, LiveOptions.Requests.DEFAULT, "", Duration.ofMinutes(1));
        BackupWork work = new BackupWork(options, source, target, JobFixture.BACKUP);
        ClusterBitmap dirty = new ClusterBitmap(8);
        dirty.set(1);
        dirty.set(5);
        work.copyOnly(dirty, cluster);
        begin(work, true);
        guest.write(4L * cluster, ByteBuffer.allocate(3 * cluster), WriteFlag.NONE);
        assertNull(run(work));

        ByteBuffer copy = ByteBuffer.allocate(8 * cluster);
        target.device().read(0, copy);
        for (int index = 0; index < 8; index++) {
            assertEquals(dirty.get(index) ? 1 : 0, copy.get(index * cluster), "cluster " + index);
        }
    }
}
