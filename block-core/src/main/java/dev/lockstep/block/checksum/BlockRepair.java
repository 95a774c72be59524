package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicInteger;

/// Reads ranges that have failed a check, and rewrites their bad blocks. Thread-safe.
///
/// A rewrite restores the data that the checksum describes. It therefore needs neither a mark in the write-intent
/// bitmap nor a before-image, and it is right whichever request has met the block.
final class BlockRepair {
    private final BlockDevice image;
    private final CheckedBlocks blocks;
    private final BlockLedger ledger;
    private final AtomicInteger fetches = new AtomicInteger();

    volatile BlockSource source = _ -> Map.of();

    BlockRepair(BlockDevice image, CheckedBlocks blocks, BlockLedger ledger) {
        this.image = image;
        this.blocks = blocks;
        this.ledger = ledger;
    }

    /// Reads whole blocks without moving the buffer's position.
    ///
    /// @return the index of the first block that is still bad, or -1
    int read(long offset, ByteBuffer data) throws BlockException {
        Map<Long, Integer> wanted = new TreeMap<>();
        int bad = rewrite(offset, data, Map.of(), wanted);
        return wanted.isEmpty() ? bad : rewrite(offset, data, fetch(wanted), new TreeMap<>());
    }

    private Map<Long, ByteBuffer> fetch(Map<Long, Integer> wanted) {
        fetches.incrementAndGet();
        try {
            return source.fetch(wanted);
        } finally {
            fetches.decrementAndGet();
        }
    }

    /// Whether a request waits for another replica.
    boolean isFetching() {
        return fetches.get() > 0;
    }

    /// A fetched copy does not count as current, because writes continue on its replica.
    private static boolean isRight(ByteBuffer copy, OptionalInt expected) {
        boolean matches = expected.isPresent() && ChecksumFile.matches(expected.getAsInt(), copy, copy.position());
        BlockCopy fetched = new BlockCopy(0, Check.UNCHECKED, matches ? Proof.CONFIRMED : Proof.NONE, false);
        return BlockVerdict.of(List.of(BlockCopy.BAD, fetched), Voters.NONE, BlockVerdict.NONE)
                .isDecided();
    }

    /// @param wanted receives the checksums of the bad blocks that `copies` lacks
    private int rewrite(long offset, ByteBuffer data, Map<Long, ByteBuffer> copies, Map<Long, Integer> wanted)
            throws BlockException {
        try (var _ = blocks.ranges.exclusive(offset, data.remaining())) {
            List<BlockState> states =
                    new ArrayList<>(blocks.inspect(image, offset, data).states());
            for (int index = 0; index < states.size(); index++) {
                long number = offset / BLOCK_BYTES + index;
                long at = number * BLOCK_BYTES;
                ByteBuffer block = CheckedBlocks.block(data, index);
                if (states.get(index) == BlockState.BAD) {
                    OptionalInt expected = blocks.expected(number);
                    ByteBuffer copy = copies.get(at);
                    if (copy == null || copy.remaining() != block.remaining() || !isRight(copy, expected)) {
                        expected.ifPresent(checksum -> wanted.put(at, checksum));
                        continue;
                    }
                    boolean _ = blocks.write(at, block.put(copy.duplicate()).flip(), true);
                    states.set(index, BlockState.GOOD);
                } else if (ledger.nextFault(number) == number) {
                    // The page cache may have supplied what the drive has lost.
                    boolean _ = blocks.write(at, block, true);
                }
            }
            return states.indexOf(BlockState.BAD);
        }
    }
}
