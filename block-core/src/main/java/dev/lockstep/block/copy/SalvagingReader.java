package dev.lockstep.block.copy;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.function.Predicate;

/// Reads the source of a backup, with zeroes in place of a few lost blocks. Reads begin on a block. Thread-safe.
public final class SalvagingReader extends FilterDevice {
    private static final int BLOCK_BYTES = 4096;

    /// With more lost blocks the backup fails. This bounds the size of their list.
    private static final int LOST_BLOCKS_MAX = 1024;

    private static final int PROBES = 3;

    /// The lengths of the blocks that were replaced, by offset.
    private final Map<Long, Integer> lost = new ConcurrentSkipListMap<>();

    private final Predicate<BlockException> isLoss;

    /// Creates a view of a source.
    ///
    /// @param isLoss whether an error may be that of a lost block; any other is passed on
    public SalvagingReader(BlockDevice source, Predicate<BlockException> isLoss) {
        super(source);
        this.isLoss = isLoss;
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        try {
            child.read(offset, target.slice());
        } catch (BlockException e) {
            if (!isLoss.test(e) || !isAvailable()) {
                throw e;
            }
            salvage(offset, target.slice(), e);
        }
        target.position(target.limit());
    }

    /// Fills a buffer, halving the ranges that fail.
    private void salvage(long offset, ByteBuffer target, BlockException cause) throws BlockException {
        if (tryRead(offset, target.slice())) {
            return;
        }
        if (target.remaining() > BLOCK_BYTES) {
            int half = Math.ceilDiv(target.remaining(), 2 * BLOCK_BYTES) * BLOCK_BYTES;
            salvage(offset, target.slice(0, half), cause);
            salvage(offset + half, target.slice(half, target.remaining() - half), cause);
            return;
        }
        lost.put(offset, target.remaining());
        Zeroes.put(target);
        if (lost.size() > LOST_BLOCKS_MAX) {
            throw new BlockException(
                    BlockException.Kind.IO,
                    "more than %s cannot be read: %s"
                            .formatted(Sizes.human((long) LOST_BLOCKS_MAX * BLOCK_BYTES), cause.getMessage()),
                    cause);
        }
    }

    private boolean tryRead(long offset, ByteBuffer target) throws BlockException {
        try {
            child.read(offset, target);
            return true;
        } catch (BlockException e) {
            if (!isLoss.test(e)) {
                throw e;
            }
            return false;
        }
    }

    private boolean isReadable(long block) throws BlockException {
        return tryRead(block, ByteBuffer.allocate((int) Math.min(BLOCK_BYTES, size() - block)));
    }

    private boolean isAvailable() throws BlockException {
        for (int probe = 0; probe < PROBES; probe++) {
            if (isReadable(size() / BLOCK_BYTES * probe / PROBES * BLOCK_BYTES)) {
                return true;
            }
        }
        return false;
    }

    /// Throws unless the replaced blocks still fail while others can be read. NBD reports an outage with the same
    /// error as a lost block, so this follows the copy of a remote source.
    public void confirmLost() throws IOException {
        for (long block : lost.keySet()) {
            if (isReadable(block) || !isAvailable()) {
                throw new IOException(
                        "cannot read %s at offset %s: it was temporarily unavailable. Run the backup again"
                                .formatted(description(), block));
            }
        }
    }

    /// Returns the ranges that were replaced, in ascending order.
    public List<Extent> lost() {
        List<Extent> ranges = new ArrayList<>();
        lost.forEach((block, length) -> {
            long start = !ranges.isEmpty() && ranges.getLast().end() == block
                    ? ranges.removeLast().offset()
                    : block;
            ranges.add(Extent.of(start, block + length - start, Extent.Kind.ZERO));
        });
        return ranges;
    }
}
