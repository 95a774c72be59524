package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SnapshotHistory.CLUSTER;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockDeviceContract;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DurableWrite;
import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.crash.CrashStates;
import dev.lockstep.block.filter.ResizableFilter;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Checks the two ways in which first writes after a snapshot save syncs: the redo log, and batches.
class FirstWritesTest {
    private static final int SECTOR = 512;

    private static final SpaceGuard LOGGING = new SpaceGuard() {
        @Override
        public void admit(long bytes) {}

        @Override
        public boolean admitsLog(int recentWrites) {
            return true;
        }
    };

    private final Random random = new Random(Seeds.next("FirstWritesTest"));
    private final AtomicInteger syncs = new AtomicInteger();

    /// A file that counts syncs, and can fail one as Linux does.
    private final class Drive extends ResizableFilter {
        /// What the next sync leaves in the file before it fails.
        byte @Nullable [] afterFailedSync;

        /// What the last sync has made durable, in a file of up to eight clusters.
        byte[] synced = {};

        boolean isFull;

        Drive(BlockDevice file) {
            super(file);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            read(offset, target);
            return true;
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            write(offset, source, WriteFlag.NONE);
            return true;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            if (isFull) {
                throw new BlockException(Kind.NO_SPACE, "full");
            }
            // Recording the zeroes of each new log would make crash states many times as expensive.
            ByteBuffer present = ByteBuffer.allocate(source.remaining());
            child.read(offset, present.duplicate());
            if (Zeroes.fill(source) && Zeroes.fill(present)) {
                source.position(source.limit());
            } else {
                child.write(offset, source, flags);
            }
        }

        @Override
        public void flush() throws BlockException {
            byte[] left = afterFailedSync;
            afterFailedSync = null;
            if (left != null) {
                child.write(0, ByteBuffer.wrap(Arrays.copyOf(left, (int) size())), WriteFlag.NONE);
                throw new BlockException(Kind.IO, "the write-back has failed");
            }
            syncs.incrementAndGet();
            child.flush();
            if (size() <= 8 * CLUSTER) {
                synced = SnapshotHistory.read(this);
            }
        }
    }

    /// An image of random data with the snapshot `s`.
    private final class Volume {
        /// The journal's files, in the order of their creation.
        final List<Drive> files = new ArrayList<>();

        final byte[] initial;
        final byte[] expected;
        final RecordedDirectory directory;
        final Drive image;
        SnapshotDevice device;

        Volume(int clusters, SpaceGuard space) throws IOException {
            initial = BlockDeviceContract.randomBytes(random, clusters * CLUSTER);
            expected = initial.clone();
            directory = new RecordedDirectory(List.of(initial), file -> {
                files.add(new Drive(file));
                return files.getLast();
            });
            image = new Drive(directory.open("image-0"));
            device = new SnapshotDevice(
                    directory, 0, image, space, () -> {}, clusters * 3L / 4 * CLUSTER, Runnable::run);
            device.prepare("s");
            assertTrue(device.cut("s"));
            device.makeDurable("s");
        }

        /// Returns new data for a cluster, and expects it there.
        ByteBuffer change(int cluster) {
            byte[] data = BlockDeviceContract.randomBytes(random, CLUSTER);
            System.arraycopy(data, 0, expected, cluster * CLUSTER, CLUSTER);
            return ByteBuffer.wrap(data);
        }

        void commit(int... clusters) throws BlockException {
            for (int cluster : clusters) {
                commit(cluster * CLUSTER, change(cluster));
            }
        }

        void commit(int offset, ByteBuffer data) throws BlockException {
            DurableWrite.run(offset, data.remaining(), () -> {
                device.write(offset, data, WriteFlag.NONE);
                device.flush();
            });
        }

        /// Returns how many writes were declined.
        int batch(IntStream clusters) {
            return WriteBatch.run(clusters.boxed().toList(), cluster -> {
                        try {
                            return device.writeNow((long) cluster * CLUSTER, change(cluster));
                        } catch (BlockException e) {
                            throw new AssertionError(e);
                        }
                    })
                    .size();
        }

        void kill() throws BlockException {
            device = SnapshotHistory.open(directory, image, LOGGING);
            device.replayLog();
        }

        void check() throws Exception {
            assertArrayEquals(expected, SnapshotHistory.read(device));
            assertTrue(device.list().getFirst().isIntact());
            SnapshotHistory.check(device, "s", initial);
        }
    }

    @Test
    void a_durable_write_takes_one_sync_and_an_idle_log_is_deleted() throws Exception {
        Volume volume = new Volume(300, LOGGING);
        syncs.set(0);
        for (int cluster = 1; cluster <= 200; cluster++) {
            volume.commit(cluster);
        }
        assertTrue(syncs.get() <= 210, syncs + " syncs");
        assertTrue(volume.device.list().getFirst().bytes() < 205 * CLUSTER);
        volume.device.inspect();
        assertTrue(volume.directory.names().contains(RedoLog.FILE));
        volume.device.inspect();
        assertFalse(volume.directory.names().contains(RedoLog.FILE));
        volume.kill();
        volume.check();
    }

    @Test
    void there_is_no_log_without_permission_or_after_a_clean_stop() throws Exception {
        Volume plain = new Volume(8, SpaceGuard.NONE);
        plain.commit(1, 2);
        assertFalse(plain.directory.names().contains(RedoLog.FILE));
        Volume stopped = new Volume(8, LOGGING);
        stopped.commit(1, 2);
        stopped.device.close();
        assertFalse(stopped.directory.names().contains(RedoLog.FILE));
    }

    @Test
    void a_replay_does_not_undo_a_write_of_the_old_data() throws Exception {
        Volume volume = new Volume(8, LOGGING);
        volume.commit(0);
        assertFalse(volume.device.writeNow(0, ByteBuffer.wrap(volume.initial, 0, CLUSTER)));
        volume.commit(0, ByteBuffer.wrap(volume.initial, 0, CLUSTER));
        volume.kill();
        assertArrayEquals(volume.initial, SnapshotHistory.read(volume.device));
    }

    @Test
    void a_durable_write_over_data_that_a_cut_has_not_flushed_survives_a_power_cut() throws Exception {
        Volume volume = new Volume(8, LOGGING);
        volume.device.write(0, volume.change(0), WriteFlag.NONE);
        volume.device.prepare("t");
        assertTrue(volume.device.cut("t"));
        volume.commit(0);
        volume.image.write(0, ByteBuffer.wrap(volume.image.synced), WriteFlag.NONE);
        volume.kill();
        volume.check();
    }

    @Test
    void a_write_that_fills_a_hole_in_part_needs_no_space_at_the_next_start() throws Exception {
        Volume volume = new Volume(8, LOGGING);
        volume.image.zero(CLUSTER, CLUSTER, WriteFlag.UNMAP);
        Arrays.fill(volume.initial, CLUSTER, 2 * CLUSTER, (byte) 0);
        volume.commit(0, ByteBuffer.wrap(volume.expected, 0, 2 * CLUSTER));
        volume.image.isFull = true;
        volume.kill();
        volume.check();
    }

    @Test
    void failed_syncs_of_the_image_and_the_segment_lose_no_logged_write() throws Exception {
        Volume volume = new Volume(8, LOGGING);
        Drive segment = volume.files.getFirst();
        byte[] empty = SnapshotHistory.read(segment);
        volume.commit(1, 2);
        segment.afterFailedSync = empty;
        volume.image.afterFailedSync = volume.initial;
        assertThrows(BlockException.class, volume.device::flush);
        volume.device.flush();
        volume.check();
        volume.kill();
        volume.check();
    }

    @Test
    void a_log_that_cannot_be_written_fails_no_write() throws Exception {
        Volume volume = new Volume(8, LOGGING);
        volume.commit(1);
        volume.files.getLast().isFull = true;
        volume.commit(2, 1);
        volume.kill();
        volume.check();
    }

    @Test
    void a_failed_replay_keeps_the_log() throws Exception {
        Volume volume = new Volume(8, LOGGING);
        volume.commit(1);
        volume.image.write(0, ByteBuffer.wrap(volume.initial), WriteFlag.NONE);
        volume.image.isFull = true;
        assertThrows(BlockException.class, volume::kill);
        volume.device.close();
        volume.image.isFull = false;
        volume.kill();
        volume.check();
    }

    /// @param offset of the rot in the log; -1 deletes the file, and -2 truncates it
    @ParameterizedTest
    @ValueSource(ints = {-2, -1, 8, 2 * CLUSTER, 4 * CLUSTER})
    void a_damaged_log_puts_the_snapshots_in_doubt(int offset) throws Exception {
        Volume volume = new Volume(8, LOGGING);
        volume.commit(1, 2);
        if (offset == -2) {
            volume.files.getLast().resize(0);
        } else if (offset == -1) {
            volume.directory.delete(RedoLog.FILE);
        } else {
            volume.files.getLast().zero(offset, 8, WriteFlag.NONE);
        }
        volume.kill();
        assertEquals(List.of("s"), volume.device.doubted());
        assertArrayEquals(volume.expected, SnapshotHistory.read(volume.device));
    }

    @Test
    void a_batch_shares_one_sync_only_while_first_writes_are_the_majority() throws Exception {
        Volume volume = new Volume(60, SpaceGuard.NONE);
        assertEquals(16, volume.batch(IntStream.range(0, 20)));
        syncs.set(0);
        assertEquals(0, volume.batch(IntStream.range(0, 8)));
        assertEquals(1, syncs.get());
        assertEquals(0, volume.batch(IntStream.range(8, 20)));
        volume.check();
        assertEquals(1, volume.batch(IntStream.range(0, 21)));
    }

    @Test
    @Slow
    void concurrent_writes_and_flushes_share_the_log() throws Exception {
        Volume volume = new Volume(800, LOGGING);
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            List<Future<?>> writers = new ArrayList<>();
            for (int first : IntStream.range(0, 8).toArray()) {
                writers.add(threads.submit(() -> {
                    for (int cluster = first; cluster < 800; cluster += 8) {
                        volume.commit(cluster);
                        if (cluster % 150 == 0) {
                            volume.commit(cluster);
                            volume.device.flush();
                            volume.device.inspect();
                        }
                    }
                    return true;
                }));
            }
            for (Future<?> writer : writers) {
                writer.get();
            }
        }
        volume.kill();
        volume.check();
    }

    /// The image after a step, of which the bytes from `from` to before `to` are durable.
    private record Version(long began, long ended, ByteBuffer contents, int from, int to) {}

    @Test
    @Slow
    void durable_writes_and_snapshots_survive_any_crash_and_another_during_the_replay() throws Exception {
        for (int round = 0; round < Rounds.of(2); round++) {
            Volume volume = new Volume(12, LOGGING);
            List<Version> versions = new ArrayList<>();
            versions.add(new Version(0, 0, ByteBuffer.wrap(volume.initial), 0, volume.initial.length));
            Map<String, byte[]> snapshots = new HashMap<>(Map.of("s", volume.initial));
            for (int step = 0; step < 30; step++) {
                versions.add(step(volume, "s" + step, snapshots));
            }
            long _ = volume.directory.crashes().verifyEach(random, 4, crash -> {
                RecordedDirectory after = recover(volume.directory, crash, crash.instant(), versions, snapshots);
                if (random.nextInt(40) == 0) {
                    long _ = after.crashes().verifyEach(random, 2, again -> {
                        RecordedDirectory _ = recover(after, again, crash.instant(), versions, snapshots);
                    });
                }
            });
        }
    }

    private Version step(Volume volume, String id, Map<String, byte[]> snapshots) throws BlockException {
        SnapshotDevice device = volume.device;
        long began = volume.directory.tick();
        int offset = random.nextInt(11) * CLUSTER;
        int length = (1 + random.nextInt(2)) * CLUSTER;
        // The old data is the hard case for a replay.
        ByteBuffer data = random.nextInt(4) == 0
                ? ByteBuffer.wrap(volume.initial, offset, length)
                : ByteBuffer.wrap(BlockDeviceContract.randomBytes(random, length));
        int durable = 0;
        switch (random.nextInt(14)) {
            case 0 -> device.zero(offset, length, WriteFlag.NONE);
            case 1 -> device.write(offset, data, WriteFlag.NONE);
            case 2 -> device.inspect();
            case 3 -> {
                device.flush();
                offset = 0;
                durable = volume.initial.length;
            }
            case 4, 5 -> {
                if (device.list().stream().allMatch(Snapshot::durable)) {
                    device.prepare(id);
                    assertTrue(device.cut(id));
                    snapshots.put(id, SnapshotHistory.read(device));
                } else {
                    device.makeDurable(device.list().getLast().id());
                }
            }
            case 6 ->
                device.delete(
                        device.list().isEmpty() ? id : device.list().getLast().id());
            default -> {
                volume.commit(offset, data);
                durable = length;
            }
        }
        return new Version(
                began,
                volume.directory.tick(),
                ByteBuffer.wrap(SnapshotHistory.read(device)),
                offset,
                offset + durable);
    }

    private RecordedDirectory recover(
            RecordedDirectory before,
            CrashStates.State crash,
            long instant,
            List<Version> versions,
            Map<String, byte[]> snapshots)
            throws Exception {
        RecordedDirectory after = RecordedDirectory.after(before, crash, random);
        try (SnapshotDevice device = SnapshotHistory.open(after, after.open("image-0"), LOGGING)) {
            device.replayLog();
            ByteBuffer found = ByteBuffer.wrap(SnapshotHistory.read(device));
            for (int at = 0; at < found.limit(); at += SECTOR) {
                boolean isAllowed = false;
                for (Version version : versions) {
                    isAllowed &= !(version.ended < instant && version.from <= at && at < version.to);
                    isAllowed |= version.began <= instant
                            && version.contents.slice(at, SECTOR).equals(found.slice(at, SECTOR));
                }
                assertTrue(isAllowed, crash::choice);
            }
            for (Snapshot snapshot : device.list()) {
                assertTrue(snapshot.isIntact(), crash::choice);
                SnapshotHistory.check(device, snapshot.id(), snapshots.getOrDefault(snapshot.id(), new byte[0]));
            }
        }
        return after;
    }
}
