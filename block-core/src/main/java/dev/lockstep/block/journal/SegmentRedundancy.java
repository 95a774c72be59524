package dev.lockstep.block.journal;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;

/// Keeps one bad block of the drive from costing a whole segment. The thread that writes the segment uses it.
///
/// A hub's sealed file repeats its INDEX and BEGIN entries before END, in blocks of their own. Files of earlier
/// releases, of snapshots and those sealed on a full drive have no such copies.
final class SegmentRedundancy {
    /// The part of the file's last block that [#append] has written.
    private ByteBuffer lastBlock = ByteBuffer.allocate(BLOCK_BYTES);

    private long end;

    /// Returns the position of the copies, which is not before the end of a file without them.
    static long copiesAt(long index, int runs) {
        return wholeBlocks(index + indexBytes(runs) + JournalEntry.HEADER_BYTES);
    }

    private static long wholeBlocks(long bytes) {
        return Math.ceilDiv(bytes, BLOCK_BYTES) * BLOCK_BYTES;
    }

    static long indexBytes(int runs) {
        return JournalEntry.HEADER_BYTES + (long) runs * SealedSegment.RUN_BYTES;
    }

    /// Writes the copies of the entries, and returns where they end. Without space, it returns where the index ends.
    static long writeCopies(HostFile file, long position, JournalEntry index, JournalEntry begin)
            throws BlockException {
        int length = index.bytes() + begin.bytes();
        ByteBuffer blocks = ByteBuffer.allocate((int) wholeBlocks(length + JournalEntry.HEADER_BYTES))
                .order(ByteOrder.LITTLE_ENDIAN);
        index.put(blocks);
        begin.put(blocks);
        if (file.size() % BLOCK_BYTES != 0) {
            // A file that is sealed again cannot grow from a last block that is unreadable.
            boolean _ = file.cut(wholeBlocks(position + index.bytes()));
        }
        try {
            file.write(copiesAt(position, index.count()), blocks.clear());
            return copiesAt(position, index.count()) + length;
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.NO_SPACE) {
                throw e;
            }
            return position + index.bytes();
        }
    }

    /// Writes at the end of the entries. The kernel cannot change part of an unreadable block, so after an error the
    /// whole block is written from memory.
    void write(HostFile file, long position, ByteBuffer bytes) throws BlockException {
        try {
            file.write(position, bytes.duplicate());
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO || position != end) {
                throw e;
            }
            file.write(end - lastBlock.position(), lastBlock.duplicate().clear());
            file.write(position, bytes.duplicate());
        }
    }

    /// Writes further entries, from index 0 of a buffer.
    void append(HostFile file, long position, ByteBuffer bytes) throws BlockException {
        write(file, position, bytes);
        if (position == end) {
            end += bytes.limit();
            if (bytes.limit() >= lastBlock.remaining()) {
                lastBlock = ByteBuffer.allocate(BLOCK_BYTES);
                bytes.position(bytes.limit() - (int) (end % BLOCK_BYTES));
            }
            lastBlock.put(bytes);
        }
    }
}
