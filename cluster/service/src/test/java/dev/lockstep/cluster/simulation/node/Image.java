package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.cluster.simulation.Simulator;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.NavigableMap;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeMap;

/// The sparse image of a replica, with its page cache. It has no size of its own.
final class Image implements BlockDevice {
    static final int BLOCK_BYTES = 4096;

    /// The content of a hole. No array that is a block's content is ever changed.
    static final byte[] ZEROES = new byte[BLOCK_BYTES];

    private final NodeFabric fabric;
    private final String machine;
    private final String drive;
    private final NavigableMap<Long, byte[]> blocks = new TreeMap<>();

    /// What the drive holds of the blocks that have been written since the last flush.
    private final Map<Long, byte[]> flushed = new TreeMap<>();

    Image(NodeFabric fabric, String machine, String drive) {
        this.drive = drive;
        this.fabric = fabric;
        this.machine = machine;
    }

    @Override
    public long size() {
        return 1L << 44;
    }

    @Override
    public void read(long offset, ByteBuffer target) {
        for (long at = offset; target.hasRemaining(); ) {
            int within = (int) (at % BLOCK_BYTES);
            int length = Math.min(target.remaining(), BLOCK_BYTES - within);
            target.put(blocks.getOrDefault(at / BLOCK_BYTES, ZEROES), within, length);
            at += length;
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        requireWorking();
        Map<Long, byte[]> changed = new TreeMap<>();
        for (long at = offset; source.hasRemaining(); ) {
            int within = (int) (at % BLOCK_BYTES);
            int length = Math.min(source.remaining(), BLOCK_BYTES - within);
            byte[] block = blocks.getOrDefault(at / BLOCK_BYTES, ZEROES).clone();
            source.get(block, within, length);
            if (!blocks.containsKey(at / BLOCK_BYTES) && !Arrays.equals(block, ZEROES)) {
                requireSpace();
            }
            changed.put(at / BLOCK_BYTES, block);
            at += length;
        }
        changed.forEach((block, content) -> {
            if (!Arrays.equals(content, blocks.getOrDefault(block, ZEROES))) {
                flushed.putIfAbsent(block, blocks.getOrDefault(block, ZEROES));
                put(block, content);
            }
        });
        if (flags.contains(WriteFlag.FUA)) {
            flush();
        }
    }

    private void put(long block, byte[] content) {
        if (Arrays.equals(content, ZEROES)) {
            blocks.remove(block);
        } else {
            blocks.put(block, content);
        }
    }

    @Override
    public void flush() throws BlockException {
        if (fabric.isDiskFailing(machine, drive)) {
            loseUnflushed();
        }
        requireWorking();
        flushed.clear();
    }

    @Override
    public List<Extent> extents(long offset, long length) {
        return extents(blocks.navigableKeySet(), offset, length);
    }

    /// Describes a range in which only some blocks have data.
    static List<Extent> extents(SortedSet<Long> data, long offset, long length) {
        List<Extent> extents = new ArrayList<>();
        long end = offset + length;
        long at = offset;
        for (long block : data.subSet(offset / BLOCK_BYTES, Math.ceilDiv(end, BLOCK_BYTES))) {
            long from = Math.max(offset, block * BLOCK_BYTES);
            if (from > at) {
                extents.add(Extent.of(at, from - at, Extent.Kind.HOLE));
            } else if (!extents.isEmpty()) {
                from = extents.removeLast().offset();
            }
            at = Math.min(end, (block + 1) * BLOCK_BYTES);
            extents.add(Extent.of(from, at - from, Extent.Kind.DATA));
        }
        if (at < end) {
            extents.add(Extent.of(at, end - at, Extent.Kind.HOLE));
        }
        return extents;
    }

    void requireWorking() throws BlockException {
        if (fabric.isDiskFailing(machine, drive)) {
            throw new BlockException(Kind.IO, "the disk of %s: Input/output error".formatted(machine));
        }
    }

    void requireSpace() throws BlockException {
        requireWorking();
        if (fabric.isDiskFull(machine, drive)) {
            throw new BlockException(Kind.NO_SPACE, "the disk of %s: No space left on device".formatted(machine));
        }
    }

    /// Makes this empty image a durable copy of another.
    void copyFrom(Image source) {
        blocks.putAll(source.blocks);
    }

    void loseUnflushed() {
        flushed.forEach(this::put);
        flushed.clear();
    }

    void corrupt(long offset) {
        byte[] block = blocks.getOrDefault(offset / BLOCK_BYTES, ZEROES).clone();
        block[(int) (offset % BLOCK_BYTES)] ^=
                (byte) Simulator.current().random().nextInt(1, 256);
        put(offset / BLOCK_BYTES, block);
    }
}
