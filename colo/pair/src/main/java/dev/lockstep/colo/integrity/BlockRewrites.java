package dev.lockstep.colo.integrity;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.colo.tracking.AttachedPeer;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/// Corrects blocks in a buffer with the primary's data, and merges them into the writes for its disk. Not thread-safe.
final class BlockRewrites {
    /// Adjacent blocks that one write corrects.
    ///
    /// @param restores whether the disk held this data before the damage. Otherwise it may be a write that the
    ///     disk has missed, which needs a before-image
    /// @param holders the peers that have the data
    record Run(long offset, ByteBuffer data, boolean restores, List<AttachedPeer> holders) {}

    private final long offset;
    private final ByteBuffer data;
    private final List<Run> runs = new ArrayList<>();

    /// The blocks of the last run.
    private int first;

    private int end = -1;

    /// @param data begins at index 0
    BlockRewrites(long offset, ByteBuffer data) {
        this.offset = offset;
        this.data = data;
    }

    /// Replaces a block that follows all earlier ones.
    void add(int block, ByteBuffer content, boolean restores, List<AttachedPeer> holders) {
        RangeCopies.block(data, block).put(content);
        if (block == end
                && runs.getLast().restores == restores
                && runs.getLast().holders.equals(holders)) {
            runs.removeLast();
        } else {
            first = block;
        }
        end = block + 1;
        runs.add(new Run(offset + (long) first * BLOCK_BYTES, RangeCopies.blocks(data, first, end), restores, holders));
    }

    List<Run> runs() {
        return runs;
    }
}
