package dev.lockstep.control;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.nbd.client.RemoteDevice;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Random;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import tools.jackson.databind.JsonNode;

/// Tests backups and snapshots that discard copied data or preserve only part of a disk.
class DiscardSourceTest {
    private static final int UNIT = 64 << 10;
    private static final int SIZE = 64 * UNIT + 512;

    @TempDir
    private Path directory;

    private final byte[] before = new byte[SIZE];
    private Monitored daemon;
    private RemoteDevice guest;

    @BeforeEach
    void serve() throws Exception {
        new Random(7).nextBytes(before);
        daemon = new Monitored(directory);
        for (String name : List.of("disk", "old", "copy")) {
            Files.write(directory.resolve(name), name.equals("disk") ? before : new byte[SIZE]);
            run(
                    "blockdev-add",
                    "{'driver': 'file', 'node-name': '%s', 'filename': '%s', 'discard': 'unmap'}"
                            .formatted(name, directory.resolve(name)));
        }
        guest = export("disk");
    }

    @AfterEach
    void end() throws Exception {
        guest.close();
        daemon.close();
    }

    @Test
    void a_backup_of_a_snapshot_frees_the_old_data_and_stops_preserving_it() throws Exception {
        snapshot("old", "'sync': 'none'");
        write(0, 3 * UNIT);
        assertArrayEquals(Arrays.copyOf(before, 3 * UNIT), Arrays.copyOf(file("old"), 3 * UNIT));
        run(
                "blockdev-backup",
                "{'job-id': 'j', 'device': 'then', 'target': 'copy', 'sync': 'full', 'discard-source': true}");
        awaitJobs(1);
        write(3 * UNIT, SIZE - 3 * UNIT);
        assertArrayEquals(before, file("copy"));
        assertArrayEquals(new byte[SIZE], file("old"));
        assertArrayEquals(ones(SIZE), file("disk"));
    }

    @Test
    void clusters_that_a_client_discards_become_unreadable_and_the_rest_is_kept() throws Exception {
        snapshot("old", "'sync': 'none'");
        try (RemoteDevice reader = export("then")) {
            write(0, 3 * UNIT);
            reader.discard(512, 2 * UNIT);
            for (int kept : List.of(0, 2 * UNIT)) {
                assertEquals(ByteBuffer.wrap(before, kept, UNIT), read(reader, kept));
            }
            assertThrows(BlockException.class, () -> read(reader, UNIT));
            assertEquals(Extent.Kind.DATA, reader.extents(UNIT, UNIT).getFirst().kind());
            assertThrows(BlockException.class, () -> reader.write(0, ByteBuffer.allocate(512), WriteFlag.NONE));
            assertThrows(BlockException.class, () -> reader.zero(0, UNIT, WriteFlag.UNMAP));
        }
    }

    @Test
    void discarding_from_the_snapshot_of_a_full_backup_does_not_affect_the_backup() throws Exception {
        snapshot("copy", "'sync': 'full', 'speed': 1");
        try (RemoteDevice reader = export("then")) {
            write(0, 32 * UNIT);
            reader.discard(0, SIZE);
            write(0, SIZE);
            assertEquals(ByteBuffer.wrap(before, 0, UNIT), read(reader, 0));
        }
        assertArrayEquals(before, file("copy"));
    }

    @Test
    void discard_source_keeps_only_the_guest_writes_made_during_the_backup() throws Exception {
        run("blockdev-backup", """
            {'job-id': 'j', 'device': 'disk', 'target': 'copy', 'sync': 'full', 'speed': 1, 'discard-source': true}\
            """);
        byte[] expected = new byte[SIZE];
        for (int at : List.of(0, 41 * UNIT, SIZE - 512)) {
            write(at, 512);
            Arrays.fill(expected, at, at + 512, (byte) 1);
        }
        run("block-job-set-speed", "{'device': 'j', 'speed': 0}");
        awaitJobs(0);
        assertArrayEquals(before, file("copy"));
        assertArrayEquals(expected, file("disk"));
    }

    @Test
    void a_filter_with_a_bitmap_preserves_and_exposes_only_the_marked_ranges() throws Exception {
        run("block-dirty-bitmap-add", "{'node': 'disk', 'name': 'since', 'granularity': 512}");
        write(5 * UNIT, 512);
        System.arraycopy(ones(512), 0, before, 5 * UNIT, 512);
        guest.close();
        daemon.unexport("disk");
        String filter = """
            {'driver': 'copy-before-write', 'node-name': 'moment', 'file': 'disk', 'target': 'old',
             'min-cluster-size': %d, 'bitmap': {'node': '%s', 'name': 'since'}}\
            """;
        assertTrue(daemon.refusal("blockdev-add", filter.formatted(3, "disk")).contains("power of two"));
        assertTrue(daemon.refusal("blockdev-add", filter.formatted(0, "none")).contains("no node 'none'"));
        assertTrue(daemon.refusal("blockdev-add", filter.formatted(0, "old")).contains("'since'"));
        run("blockdev-add", filter.formatted(2 * UNIT, "disk"));
        run("blockdev-add", "{'driver': 'snapshot-access', 'node-name': 'then', 'file': 'moment', 'discard': 'unmap'}");
        guest = export("moment");
        for (int at = 0; at < 8 * UNIT; at += UNIT) {
            write(at, UNIT);
        }
        byte[] kept = new byte[SIZE];
        System.arraycopy(before, 4 * UNIT, kept, 4 * UNIT, 2 * UNIT);
        assertArrayEquals(kept, file("old"));
        try (RemoteDevice reader = export("then")) {
            assertEquals(ByteBuffer.wrap(before, 5 * UNIT, UNIT), read(reader, 5 * UNIT));
            assertThrows(BlockException.class, () -> read(reader, 6 * UNIT));
        }
    }

    @Test
    void a_backup_copies_min_cluster_size_before_a_write() throws Exception {
        snapshot("old", "'sync': 'none', 'x-perf': {'min-cluster-size': %d}".formatted(4 * UNIT));
        write(UNIT, 512);
        assertArrayEquals(Arrays.copyOf(Arrays.copyOf(before, 4 * UNIT), SIZE), file("old"));
    }

    private void snapshot(String target, String arguments) throws Exception {
        run(
                "blockdev-backup",
                "{'job-id': 'moment', 'device': 'disk', 'target': '%s', 'filter-node-name': 'moment', %s}"
                        .formatted(target, arguments));
        run("blockdev-add", "{'driver': 'snapshot-access', 'node-name': 'then', 'file': 'moment', 'discard': 'unmap'}");
    }

    private RemoteDevice export(String node) throws Exception {
        run(
                "block-export-add",
                "{'type': 'nbd', 'id': '%s', 'node-name': '%s', 'writable': true}".formatted(node, node));
        return daemon.connect(node);
    }

    private void run(String command, String arguments) throws Exception {
        JsonNode _ = daemon.run(command, arguments);
    }

    private void awaitJobs(int count) {
        await().atMost(Duration.ofMinutes(1))
                .until(() -> daemon.run("query-jobs", "{}").size() == count);
    }

    private void write(int offset, int length) throws BlockException {
        guest.write(offset, ByteBuffer.wrap(ones(length)), WriteFlag.NONE);
    }

    private static ByteBuffer read(RemoteDevice disk, int offset) throws BlockException {
        ByteBuffer found = ByteBuffer.allocate(UNIT);
        disk.read(offset, found);
        return found.flip();
    }

    private static byte[] ones(int length) {
        byte[] bytes = new byte[length];
        Arrays.fill(bytes, (byte) 1);
        return bytes;
    }

    private byte[] file(String name) throws Exception {
        return Files.readAllBytes(directory.resolve(name));
    }
}
