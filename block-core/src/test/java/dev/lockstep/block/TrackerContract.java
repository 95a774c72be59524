package dev.lockstep.block;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Arrays;
import java.util.Random;
import java.util.Set;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.EnumSource;

/// The tests of every device that tracks changes: a range that has reached the child is tracked, whatever the outcome.
public abstract class TrackerContract {
    protected static final int SIZE = 1 << 20;

    /// The range that the tests change.
    protected static final int OFFSET = 512 << 10;

    protected static final int LENGTH = 4096;

    enum Change {
        WRITE,
        WRITE_NOW,
        RECORD,
        ZERO,
        DISCARD
    }

    private final MemoryDevice disk = new MemoryDevice(SIZE);
    private final byte[] original = BlockDeviceContract.randomBytes(new Random(1), SIZE);
    private volatile boolean fails;

    /// Fails a change after it has been stored.
    private final class FailingDisk extends FilterDevice {
        FailingDisk() {
            super(disk);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            child.write(offset, source, flags);
            if (fails) {
                throw new BlockException(BlockException.Kind.IO, "the change has failed");
            }
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            write(offset, ByteBuffer.allocate((int) length), WriteFlag.NONE);
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            zero(offset, length, WriteFlag.NONE);
        }
    }

    /// Creates the tracker above a disk.
    protected abstract BlockDevice track(Gate disk) throws Exception;

    /// Whether the tracker has recorded a change of the range at [#OFFSET].
    protected abstract boolean isTracked() throws Exception;

    /// Whether a first mark needs I/O, so that the tracker must decline a non-blocking write.
    protected boolean marksDurably() {
        return false;
    }

    /// Whether the tracker's fast path is a record, so that it declines every [BlockDevice#writeNow].
    protected boolean needsRecord() {
        return false;
    }

    @BeforeEach
    void fillTheDisk() throws BlockException {
        BlockDeviceContract.fill(disk, original);
    }

    @ParameterizedTest
    @EnumSource
    void a_completed_or_declined_change_is_tracked(Change change) throws Exception {
        check(change, false);
    }

    @ParameterizedTest
    @EnumSource
    void a_failed_change_is_tracked(Change change) throws Exception {
        check(change, true);
    }

    private void check(Change change, boolean failing) throws Exception {
        try (BlockDevice tracker = track(new Gate(new DecliningDevice(new FailingDisk())))) {
            assertFalse(isTracked());
            boolean isAdmitted = change != Change.WRITE_NOW || !(marksDurably() || needsRecord());
            fails = failing;
            if (failing && isAdmitted) {
                assertThrows(BlockException.class, () -> apply(change, tracker));
            } else {
                apply(change, tracker);
            }
            assertEquals(isAdmitted, !Arrays.equals(original, DiskModel.read(disk, 0, SIZE)), "the disk has changed");
            await().atMost(Duration.ofMinutes(1))
                    .pollDelay(Duration.ZERO)
                    .untilAsserted(() -> assertEquals(isAdmitted, isTracked()));
        }
    }

    private static void apply(Change change, BlockDevice tracker) throws BlockException {
        switch (change) {
            case WRITE -> tracker.write(OFFSET, ByteBuffer.allocate(LENGTH), WriteFlag.NONE);
            case WRITE_NOW -> assertFalse(tracker.writeNow(OFFSET, ByteBuffer.allocate(LENGTH)));
            case RECORD -> Records.write(tracker, OFFSET, ByteBuffer.allocate(LENGTH), WriteFlag.NONE, 1);
            case ZERO -> tracker.zero(OFFSET, LENGTH, WriteFlag.NONE);
            case DISCARD -> tracker.discard(OFFSET, LENGTH);
        }
    }

    @Test
    void a_tracked_range_keeps_the_fast_paths() throws Exception {
        try (BlockDevice tracker = track(new Gate(disk))) {
            apply(Change.WRITE, tracker);
            // A background task may hold the range briefly.
            await().pollDelay(Duration.ZERO).untilAsserted(() -> assertTrue(writesFast(tracker)));
            assertTrue(tracker.readNow(OFFSET, ByteBuffer.allocate(LENGTH)));
        }
    }

    private boolean writesFast(BlockDevice tracker) throws BlockException {
        if (!needsRecord()) {
            return tracker.writeNow(OFFSET, ByteBuffer.allocate(LENGTH));
        }
        WriteRecord record = new WriteRecord();
        Pending started = tracker.startWriteNow(record, OFFSET, ByteBuffer.allocate(LENGTH));
        if (started != null) {
            record.leave();
            started.await();
        }
        return started != null;
    }
}
