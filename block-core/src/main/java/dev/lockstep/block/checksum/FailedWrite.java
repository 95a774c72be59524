package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import java.nio.ByteBuffer;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Remembers the last write that an image has failed, so that a test of the disk can repeat it. Thread-safe.
///
/// No test above the checksums can do that. It cannot tell a dead drive from a bad block, and it has no data to write
/// to a block that it cannot read.
final class FailedWrite {
    /// Whole blocks of the image.
    ///
    /// @param data what they were to hold; null if that is unknown, or a later request has changed the range
    private record Range(long offset, int length, @Nullable ByteBuffer data) {}

    private final BlockDevice image;
    private final AtomicReference<@Nullable Range> failed = new AtomicReference<>();

    /// The offset of the last successful write in bytes; -1 before the first.
    private volatile long writtenOffset = -1;

    FailedWrite(BlockDevice image) {
        this.image = image;
    }

    /// Records a failed write of whole blocks, which the caller has locked. The data is copied.
    void noteFailure(long offset, ByteBuffer data, Exception error) {
        if (error instanceof BlockException failure && failure.kind() == Kind.IO) {
            ByteBuffer copy = ByteBuffer.allocate(data.remaining()).put(data.duplicate());
            failed.set(new Range(offset, copy.capacity(), copy.flip()));
        }
    }

    /// Counts the last write as failed. A flush succeeds even on a dead drive when it has nothing to store.
    void noteFailedFlush() {
        long offset = writtenOffset;
        if (offset >= 0) {
            failed.compareAndSet(null, new Range(offset, (int) Math.min(BLOCK_BYTES, image.size() - offset), null));
        }
    }

    /// Records a successful write to a range that the caller has locked.
    void noteWrite(long offset, long length) {
        writtenOffset = offset;
        noteChange(offset, length);
    }

    /// Keeps [#repeat] from undoing a change of a range that the caller has locked.
    void noteChange(long offset, long length) {
        Range last = failed.get();
        if (last != null && offset < last.offset + last.length && last.offset < offset + length) {
            failed.compareAndSet(last, new Range(last.offset, last.length, null));
        }
    }

    /// Writes the range again and flushes, if there is one. The caller has locked the image.
    void repeat(CheckedBlocks blocks, ChecksumStore store) throws BlockException {
        Range last = failed.get();
        if (last == null) {
            return;
        }
        try {
            for (int index = 0; index * BLOCK_BYTES < last.length; index++) {
                repeatBlock(last, index, blocks);
            }
            store.flush();
            failed.set(null);
        } catch (BlockException e) {
            failed.set(last);
            throw e;
        }
    }

    /// A readable block keeps its content and its checksum. An unreadable one receives the data of the failed write,
    /// as if that had completed late.
    ///
    /// If that data is unknown, a distant block is written back instead. A failed write-back can leave a bad sector
    /// that only the resync overwrites, and the resync waits for this test.
    private void repeatBlock(Range range, int index, CheckedBlocks blocks) throws BlockException {
        long offset = range.offset + (long) index * BLOCK_BYTES;
        ByteBuffer found;
        try {
            found = readBlock(offset);
        } catch (BlockException e) {
            if (e.kind() != Kind.IO) {
                throw e;
            }
            if (range.data != null) {
                boolean _ = blocks.write(offset, CheckedBlocks.block(range.data, index), true);
                return;
            }
            offset = distantOffset(offset);
            found = readBlock(offset);
        }
        image.write(offset, found, WriteFlag.NONE);
    }

    /// Returns the offset of the block that is half the image away, because bad sectors come in clusters.
    private long distantOffset(long offset) {
        long opposite = (offset + image.size() / 2) % image.size();
        return opposite - opposite % BLOCK_BYTES;
    }

    private ByteBuffer readBlock(long offset) throws BlockException {
        ByteBuffer block = ByteBuffer.allocate((int) Math.min(BLOCK_BYTES, image.size() - offset));
        image.read(offset, block);
        return block.flip();
    }
}
