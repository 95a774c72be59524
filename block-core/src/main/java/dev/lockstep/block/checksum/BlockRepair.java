package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockCopy.Check;
import dev.lockstep.block.checksum.BlockCopy.Proof;
import dev.lockstep.block.checksum.BlockLedger.Entry;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalInt;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/// Reads ranges that have failed a check, and rewrites their bad blocks. Thread-safe.
///
/// A rewrite restores the data that the checksum describes, or a doubtful checksum of data that the source also has.
/// It therefore needs neither a mark in the write-intent bitmap nor a before-image, and it is right whichever request
/// has met the block.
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
        Map<Long, List<Integer>> wanted = new TreeMap<>();
        int bad = rewrite(offset, data, Map.of(), wanted);
        return wanted.isEmpty() ? bad : rewrite(offset, data, fetch(wanted), new TreeMap<>());
    }

    private Map<Long, ByteBuffer> fetch(Map<Long, List<Integer>> wanted) {
        fetches.incrementAndGet();
        try {
            Map<Long, ByteBuffer> copies = new TreeMap<>();
            for (int choice = 0; ; choice++) {
                Map<Long, Integer> missing = new TreeMap<>();
                for (var block : wanted.entrySet()) {
                    if (choice < block.getValue().size() && !copies.containsKey(block.getKey())) {
                        missing.put(block.getKey(), block.getValue().get(choice));
                    }
                }
                if (missing.isEmpty()) {
                    return copies;
                }
                copies.putAll(source.fetch(missing));
            }
        } finally {
            fetches.decrementAndGet();
        }
    }

    /// Whether a request waits for another replica.
    boolean isFetching() {
        return fetches.get() > 0;
    }

    /// Returns the checksums of the copies that may replace a block which has not passed its check.
    ///
    /// @param found the checksum of the data that was read
    private List<Integer> acceptable(long number, int found) throws BlockException {
        if (!source.isAuthoritative()
                || Stream.of(Entry.LOST, Entry.UNCHECKED, Entry.UNDECIDED).anyMatch(it -> ledger.has(it, number))) {
            OptionalInt expected = blocks.expected(number);
            OptionalInt alternative = expected.isEmpty() ? expected : blocks.alternative(number);
            return IntStream.concat(alternative.stream(), expected.stream())
                    .boxed()
                    .toList();
        }
        int stored = blocks.stored(number);
        return ledger.has(Entry.UNREADABLE, number) ? List.of(stored) : List.of(stored, found);
    }

    /// A fetched copy does not count as current, because writes continue on its replica.
    private static boolean isRight(ByteBuffer copy, List<Integer> expected) {
        boolean matches = expected.stream().anyMatch(it -> ChecksumFile.matches(it, copy, copy.position()));
        BlockCopy fetched = new BlockCopy(0, Check.UNCHECKED, matches ? Proof.CONFIRMED : Proof.NONE, false);
        return BlockVerdict.of(List.of(BlockCopy.BAD, fetched), Voters.NONE, BlockVerdict.NONE)
                .isDecided();
    }

    /// @param wanted receives the checksums for the blocks that `copies` lacks
    private int rewrite(long offset, ByteBuffer data, Map<Long, ByteBuffer> copies, Map<Long, List<Integer>> wanted)
            throws BlockException {
        try (var _ = blocks.ranges.exclusive(offset, data.remaining())) {
            Inspection found = blocks.inspect(image, offset, data);
            List<BlockState> states = new ArrayList<>(found.states());
            for (int index = 0; index < states.size(); index++) {
                long number = offset / BLOCK_BYTES + index;
                long at = number * BLOCK_BYTES;
                ByteBuffer block = CheckedBlocks.block(data, index);
                List<Integer> expected = states.get(index) == BlockState.GOOD
                        ? List.of()
                        : acceptable(number, found.checksums().get(index));
                ByteBuffer copy = copies.get(at);
                if (copy != null && copy.remaining() == block.remaining() && isRight(copy, expected)) {
                    boolean isUnlisted = ledger.nextFault(number) != number && !copy.equals(block);
                    boolean _ = blocks.write(at, block.put(copy.duplicate()).flip(), true);
                    ledger.countRepairs(isUnlisted ? 1 : 0);
                    states.set(index, BlockState.GOOD);
                } else if (!expected.isEmpty()) {
                    wanted.put(at, expected);
                } else if (states.get(index) != BlockState.BAD && ledger.nextFault(number) == number) {
                    // The page cache may have supplied what the drive has lost.
                    boolean _ = blocks.write(at, block, true);
                }
            }
            return states.indexOf(BlockState.BAD);
        }
    }
}
