package dev.lockstep.cluster.simulation.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/// What the blocks of a volume or a snapshot may hold, by the writes that its clients have attempted.
///
/// Each write fills a block with a number of its own. One that was not acknowledged may or may not have taken effect.
/// All times are readings of [Time#nanos].
final class Contents {
    static final int BLOCKS = 3;
    private static final int BLOCK_BYTES = 4096;

    /// The blocks lie in different clusters of a backup, and in the smallest volume.
    private static final int STRIDE_BYTES = 256 << 10;

    /// An attempt to change a block.
    static final class Write {
        private final Set<Long> values;
        private final long beganNanos = Time.nanos();
        private long endedNanos = Long.MAX_VALUE;
        private boolean acknowledged;

        private Write(Set<Long> values) {
            this.values = values;
        }

        void end(boolean succeeded) {
            endedNanos = Time.nanos();
            acknowledged = succeeded;
        }
    }

    private final List<List<Write>> blocks = new ArrayList<>();

    /// @param initial the values that each block may have at first
    Contents(List<Set<Long>> initial) {
        initial.forEach(values -> blocks.add(new ArrayList<>(List.of(new Write(values)))));
        blocks.forEach(writes -> writes.getFirst().end(true));
    }

    static List<Set<Long>> zeroes() {
        return Collections.nCopies(BLOCKS, Set.of(0L));
    }

    /// Writes a new value to a block, and flushes it.
    void write(BlockDevice device, int block) throws IOException {
        long value = Time.nanos();
        Write write = begin(block, Set.of(value));
        boolean succeeded = false;
        try {
            store(device, block, value);
            succeeded = true;
        } finally {
            write.end(succeeded);
        }
    }

    static void store(BlockDevice device, int block, long value) throws IOException {
        ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES).putLong(0, value).putLong(BLOCK_BYTES - Long.BYTES, value);
        device.write((long) block * STRIDE_BYTES, data, Set.of());
        device.flush();
    }

    private Write begin(int block, Set<Long> values) {
        Write write = new Write(values);
        blocks.get(block).add(write);
        return write;
    }

    /// Begins to replace all blocks, as a revert or a restore does.
    List<Write> replace(List<Set<Long>> values) {
        return IntStream.range(0, BLOCKS)
                .mapToObj(block -> begin(block, values.get(block)))
                .toList();
    }

    /// Accepts any earlier state, after the operator has been warned that writes are lost.
    void forgive() {
        replace(between(0, Time.nanos())).forEach(write -> write.end(false));
    }

    /// Returns the values that each block may have had at some time in a period.
    List<Set<Long>> between(long fromNanos, long toNanos) {
        return blocks.stream()
                .map(writes -> between(writes, fromNanos, toNanos))
                .toList();
    }

    private static Set<Long> between(List<Write> writes, long fromNanos, long toNanos) {
        long superseded = writes.stream()
                .filter(it -> it.acknowledged && it.endedNanos <= fromNanos)
                .mapToLong(it -> it.beganNanos)
                .max()
                .orElse(0);
        return writes.stream()
                .filter(it -> it.equals(writes.getFirst()) || it.beganNanos <= toNanos)
                .filter(it -> it.endedNanos >= superseded)
                .flatMap(it -> it.values.stream())
                .collect(Collectors.toCollection(TreeSet::new));
    }

    /// Reads all blocks, and fails the history if one has a value that it may not have.
    void check(BlockDevice device, String name) throws IOException {
        for (int block = 0; block < BLOCKS; block++) {
            long began = Time.nanos();
            ByteBuffer data = ByteBuffer.allocate(BLOCK_BYTES);
            device.read((long) block * STRIDE_BYTES, data);
            long value = data.clear().getLong(0);
            Set<Long> allowed = between(blocks.get(block), began, Time.nanos());
            Invariant.DATA.require(
                    allowed.contains(value), "block %d of %s has %d instead of one of %s", block, name, value, allowed);
        }
    }
}
