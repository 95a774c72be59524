package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.quorum.state.StateLayout.LOG_BYTES;
import static dev.lockstep.block.quorum.vote.Comparison.PAGE_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.Flusher;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The checksums of the latest writes, in a ring at the start of each [ChecksumCopy]. Thread-safe.
///
/// The pages of the table lag behind the data by seconds. After a crash, a block that was flushed in that time would
/// have no checksum, so its rot could win against the good copy. Each flush therefore also writes the new entries of
/// this log, which costs one small write however scattered the blocks are.
///
/// The log is not synced, and has no checksum of its own. An entry only breaks a tie in a range that a crash has left
/// unchecked, so a lost or damaged one does no harm.
///
/// An entry has the number of the start in 24 bits, that of the block in 40, the checksum, and a serial number in 32.
/// If the highest bit of the block is set, the entry has a count of zeroed blocks in the place of the checksum.
final class ChecksumLog {
    private static final int ENTRY_BYTES = 16;
    private static final int BLOCK_BITS = 40;

    private static final long ZEROED = 1L << (BLOCK_BITS - 1);

    /// Consecutive blocks with the same checksum.
    record Entry(long block, int count, int checksum, int serial) {}

    private final ChecksumCopies copies;
    private final Flusher writer = Flusher.retrying(this::writeNewEntries);

    /// Guards `ring`, and changes of `appended`.
    private final ReentrantLock lock = new ReentrantLock();

    /// Empty until the first write.
    private ByteBuffer ring = ByteBuffer.allocate(0);

    /// The bytes that have been appended since the start.
    private volatile long appended;

    /// How many of the appended bytes the copies have received.
    private volatile long written;

    ChecksumLog(ChecksumCopies copies) {
        this.copies = copies;
    }

    /// Adds the checksums of consecutive blocks, in memory.
    ///
    /// @param start the number of the quorum's start
    void append(long start, long firstBlock, int[] checksums) {
        lock.lock();
        try {
            if (ring.capacity() == 0) {
                ring = ByteBuffer.allocate(LOG_BYTES);
            }
            long position = appended;
            for (int index = 0; index < checksums.length; index++, position += ENTRY_BYTES) {
                ring.position((int) (position % LOG_BYTES))
                        .putLong(start << BLOCK_BITS | (firstBlock + index))
                        .putInt(checksums[index])
                        .putInt((int) (position / ENTRY_BYTES));
            }
            appended = position;
        } finally {
            lock.unlock();
        }
    }

    /// Adds blocks that become zero, in memory.
    ///
    /// @param start the number of the quorum's start
    void appendZeroed(long start, Run blocks) {
        for (long at = blocks.first(); at < blocks.end(); at += Integer.MAX_VALUE) {
            append(start, ZEROED | at, new int[] {(int) Math.min(Integer.MAX_VALUE, blocks.end() - at)});
        }
    }

    boolean hasNewEntries() {
        return written < appended;
    }

    /// Returns when the copies have received all entries so far, or have failed.
    void write() {
        try {
            writer.flush();
        } catch (BlockException e) {
            ChildIo.LOG.debug("cannot write the log of the checksums", e);
        }
    }

    /// Writes whole pages. The kernel would read a page to change a part of it, which fails on a bad sector.
    private @Nullable Void writeNewEntries() {
        long end = appended;
        long at = Math.max(written, end - LOG_BYTES) / PAGE_BYTES * PAGE_BYTES;
        while (at < end) {
            int offset = (int) (at % LOG_BYTES);
            ByteBuffer bytes = copyOfRing(offset, Math.ceilDiv(end - at, PAGE_BYTES) * PAGE_BYTES);
            at += bytes.limit();
            List<ChecksumCopy> asked = copies.online();
            // A call that has timed out may still use the buffer.
            if (asked.equals(copies.run(asked, 0, area -> area.write(offset, bytes.duplicate(), WriteFlag.NONE)))) {
                ChildIo.BUFFERS.release(bytes);
            }
        }
        written = end;
        return null;
    }

    /// Returns a part of the ring, or less if the ring ends first. The buffer is direct, which saves a thread switch.
    private ByteBuffer copyOfRing(int offset, long length) {
        ByteBuffer bytes = ChildIo.BUFFERS.take((int) Math.min(length, LOG_BYTES - offset));
        lock.lock();
        try {
            return bytes.put(0, ring, offset, bytes.limit());
        } finally {
            lock.unlock();
        }
    }

    /// Returns the entries that the copies have from one start, oldest first.
    List<Entry> read(long start) {
        List<Entry> entries = new ArrayList<>();
        for (ChecksumCopy copy : copies.online()) {
            ByteBuffer bytes = ByteBuffer.allocate(LOG_BYTES);
            boolean isRead = !copies.run(List.of(copy), 0, area -> area.read(0, bytes.duplicate()))
                    .isEmpty();
            while (isRead && bytes.hasRemaining()) {
                long block = bytes.getLong() ^ (start << BLOCK_BITS);
                int value = bytes.getInt();
                int serial = bytes.getInt();
                if (block >>> BLOCK_BITS == 0) {
                    entries.add(
                            block < ZEROED
                                    ? new Entry(block, 1, value, serial)
                                    : new Entry(block - ZEROED, value, 0, serial));
                }
            }
        }
        // The serial numbers wrap around.
        int base = entries.isEmpty() ? 0 : entries.getFirst().serial;
        entries.sort(Comparator.comparingInt(it -> it.serial - base));
        return entries;
    }
}
