package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.file.PageCache;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.function.LongToIntFunction;
import org.jspecify.annotations.Nullable;

/// Reads and changes byte ranges at any alignment, and repairs the bad blocks that they meet. Thread-safe.
final class CheckedRanges {
    private final BlockDevice image;
    private final ChecksumStore store;
    private final BlockLedger ledger;
    private final CheckedBlocks blocks;
    private final BlockRepair repair;

    CheckedRanges(BlockDevice image, ChecksumStore store, CheckedBlocks blocks, BlockRepair repair) {
        this.image = image;
        this.store = store;
        this.ledger = store.ledger;
        this.blocks = blocks;
        this.repair = repair;
    }

    /// Reads a range, and moves the buffer's position past it. Returns false if that would block and may not.
    boolean read(long offset, ByteBuffer target, boolean mayBlock) throws BlockException {
        boolean isRead = isAligned(offset, target.remaining())
                ? tryRead(offset, target, mayBlock) || (mayBlock && readInPieces(offset, target.slice(), true))
                : readInPieces(offset, target.slice(), mayBlock);
        if (isRead) {
            target.position(target.limit());
        }
        return isRead;
    }

    /// Leaves an unsettled range to the repair if its source can tell damage from an outdated checksum.
    private boolean tryRead(long offset, ByteBuffer data, boolean mayBlock) throws BlockException {
        return !(mayBlock && repair.source.isAuthoritative() && isUnsettled(offset, data.remaining()))
                && blocks.tryRead(offset, data, mayBlock);
    }

    /// Reads the blocks that a range touches into a buffer that no guest can change.
    private boolean readInPieces(long offset, ByteBuffer target, boolean mayBlock) throws BlockException {
        long end = roundUp(offset + target.remaining());
        ByteBuffer piece = CopyBuffers.take();
        try {
            for (long at = roundDown(offset); at < end; at += piece.limit()) {
                piece.limit((int) Math.min(piece.capacity(), end - at));
                if (!tryRead(at, piece, mayBlock)) {
                    if (!mayBlock) {
                        return false;
                    }
                    // A scrub reports what the drive holds, and decides on the repair itself.
                    long bad = PageCache.isBypassed() ? firstBadBlock(at, piece) : repair.read(at, piece);
                    if (bad >= 0) {
                        throw BadBlock.at(image, at + bad * BLOCK_BYTES);
                    }
                }
                int skip = (int) Math.max(0, offset - at);
                target.put(piece.slice(skip, Math.min(target.remaining(), piece.limit() - skip)));
            }
            return true;
        } finally {
            CopyBuffers.giveBack(piece);
        }
    }

    private int firstBadBlock(long offset, ByteBuffer data) throws BlockException {
        try (var _ = blocks.ranges.shared(offset, data.remaining())) {
            return blocks.inspect(image, offset, data).states().indexOf(BlockState.BAD);
        }
    }

    private static long roundDown(long offset) {
        return offset / BLOCK_BYTES * BLOCK_BYTES;
    }

    /// Returns the next block boundary from an offset on, or the end of the image.
    long roundUp(long offset) {
        return Math.min(image.size(), Math.ceilDiv(offset, BLOCK_BYTES) * BLOCK_BYTES);
    }

    private boolean isAligned(long offset, long length) {
        return offset % BLOCK_BYTES == 0 && roundUp(offset + length) == offset + length;
    }

    /// Whether a range has an unsettled block. It does not block.
    boolean isUnsettled(long offset, long length) {
        return ledger.next(Entry.UNSETTLED, offset / BLOCK_BYTES).first() < Math.ceilDiv(offset + length, BLOCK_BYTES);
    }

    /// Writes whole blocks, and moves the buffer's position past them. Returns false if that would block.
    boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        if (!isAligned(offset, source.remaining())) {
            return false;
        }
        try (var hold = blocks.ranges.tryExclusive(offset, source.remaining())) {
            if (hold == null || !blocks.write(offset, source, false)) {
                return false;
            }
        }
        source.position(source.limit());
        return true;
    }

    /// Writes or zeroes a range.
    ///
    /// @param data begins at index 0; null for zeroes
    void change(long offset, long length, @Nullable ByteBuffer data, Set<WriteFlag> flags) throws BlockException {
        long end = offset + length;
        long from = Math.min(end, roundUp(offset));
        long to = Math.max(from, end == image.size() ? end : roundDown(end));
        Set<WriteFlag> cached = WriteFlag.without(flags, WriteFlag.FUA);
        // The whole blocks come first, so that a rejected fast zero changes nothing.
        if (from < to) {
            try (var _ = blocks.ranges.exclusive(from, to - from)) {
                if (data == null) {
                    blocks.zero(from, to - from, cached);
                } else {
                    boolean _ = blocks.write(from, data.slice((int) (from - offset), (int) (to - from)), true);
                }
            }
        }
        if (offset < from) {
            changePart(offset, part(data, 0, from - offset), cached);
        }
        if (to < end) {
            changePart(to, part(data, to - offset, end - to), cached);
        }
        if (flags.contains(WriteFlag.FUA)) {
            store.flush();
        }
    }

    private static ByteBuffer part(@Nullable ByteBuffer data, long index, long length) {
        return data == null ? ByteBuffer.allocate((int) length) : data.slice((int) index, (int) length);
    }

    /// Changes a part of one block. A bad block that cannot be repaired is lost, and never gets a valid checksum.
    private void changePart(long offset, ByteBuffer part, Set<WriteFlag> flags) throws BlockException {
        long start = roundDown(offset);
        ByteBuffer block = CopyBuffers.take().limit((int) (roundUp(offset + 1) - start));
        try {
            if (!tryChangePart(offset, part, flags, block)
                    && (repair.read(start, block) >= 0 || !tryChangePart(offset, part, flags, block))) {
                markLost(start, block.limit(), _ -> 0);
            }
        } finally {
            CopyBuffers.giveBack(block);
        }
    }

    private boolean tryChangePart(long offset, ByteBuffer part, Set<WriteFlag> flags, ByteBuffer block)
            throws BlockException {
        long start = roundDown(offset);
        try (var _ = blocks.ranges.exclusive(start, block.limit())) {
            if (!blocks.tryRead(start, block, true)) {
                return false;
            }
            boolean isUnverified = isUnsettled(start, 1);
            block.put((int) (offset - start), part, 0, part.limit());
            if (flags.contains(WriteFlag.MAY_UNMAP) && Zeroes.fill(block)) {
                blocks.zero(start, block.limit(), WriteFlag.UNMAP);
            } else if (!blocks.write(start, block, true)) {
                return false;
            }
            if (isUnverified) {
                // The new checksum shows nothing about the rest of the block.
                ledger.add(Entry.UNSETTLED, start / BLOCK_BYTES, start / BLOCK_BYTES + 1);
            }
            return true;
        }
    }

    /// Durably marks the blocks that a range touches as lost.
    ///
    /// @param proofs returns the [BlockEvidence#proof] for the block at an offset
    void markLost(long offset, long length, LongToIntFunction proofs) throws BlockException {
        try (var _ = blocks.ranges.exclusive(offset, length)) {
            for (long at = roundDown(offset); length > 0 && at < offset + length; at += BLOCK_BYTES) {
                blocks.markLost(at / BLOCK_BYTES, proofs.applyAsInt(at));
            }
        }
        store.flush();
    }
}
