package dev.lockstep.block.quorum.vote;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.checksum.ChecksumFile;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.function.LongFunction;
import org.jspecify.annotations.Nullable;

/// What one write or zero request changes in the [ChecksumTable]. All ranges count blocks.
///
/// @param known the blocks that the request covers completely
/// @param zeroed the part of those that becomes zero without an entry in `computed`
/// @param unknown the blocks that it covers in part, and whose other part is not known
public record ChecksumUpdate(Run known, Run zeroed, List<Blocks> computed, List<Long> unknown) {
    private static final Run NO_BLOCKS = new Run(0, 0);

    /// The update of a quorum without checksums.
    public static final ChecksumUpdate NONE = new ChecksumUpdate(NO_BLOCKS, NO_BLOCKS, List.of(), List.of());

    /// The checksums of consecutive blocks.
    @SuppressWarnings("ArrayRecordComponent")
    record Blocks(long firstBlock, int[] checksums) {}

    /// Computes the checksums of a request. The caller holds the lock of its blocks.
    ///
    /// @param data has the bytes from index 0 on; null for zeroes
    /// @param present returns the checked data of the block at an offset, or null
    public static ChecksumUpdate of(
            ChecksumTable table,
            long offset,
            long length,
            @Nullable ByteBuffer data,
            LongFunction<@Nullable ByteBuffer> present) {
        long end = offset + length;
        Run inner = table.innerBlocks(offset, end);
        List<Blocks> computed = new ArrayList<>(1);
        List<Long> unknown = new ArrayList<>(0);
        if (data != null && inner.first() < inner.end()) {
            long from = inner.first() * BLOCK_BYTES;
            int bytes = (int) (Math.min(end, inner.end() * BLOCK_BYTES) - from);
            computed.add(new Blocks(inner.first(), ChecksumFile.checksums(data.slice((int) (from - offset), bytes))));
        }
        for (long block : partialBlocks(offset, end, inner)) {
            long start = block * BLOCK_BYTES;
            ByteBuffer content = present.apply(start);
            if (content == null) {
                unknown.add(block);
                continue;
            }
            long from = Math.max(offset, start);
            int bytes = (int) (Math.min(end, start + BLOCK_BYTES) - from);
            ByteBuffer part = data == null ? ByteBuffer.allocate(bytes) : data.slice((int) (from - offset), bytes);
            computed.add(new Blocks(block, ChecksumFile.checksums(content.put((int) (from - start), part, 0, bytes))));
        }
        return new ChecksumUpdate(inner, data == null ? inner : NO_BLOCKS, computed, unknown);
    }

    private static List<Long> partialBlocks(long offset, long end, Run inner) {
        long first = offset / BLOCK_BYTES;
        long last = (end - 1) / BLOCK_BYTES;
        List<Long> blocks = new ArrayList<>(0);
        if (first < inner.first() || first >= inner.end()) {
            blocks.add(first);
        }
        if (last > first && last >= inner.end()) {
            blocks.add(last);
        }
        return blocks;
    }
}
