package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;

/// The disk of a running replica: its journal above the layer, the decorator and the image. A request may block in the
/// layer, and reports a fault of the disk to the state machine.
final class ReplicaDisk {
    private static final int BLOCK_BYTES = Image.BLOCK_BYTES;

    private final SimulatedReplica replica;
    private final StoredReplica stored;
    private final Gate image;
    private final BlockDevice device;
    final SpaceGuard snapshotSpace;

    /// The image with its size.
    private final class Window extends FilterDevice implements Resizable {
        Window(BlockDevice child) {
            super(child);
        }

        @Override
        public long size() {
            return stored.size;
        }

        @Override
        public long remeasure() {
            return stored.size;
        }

        @Override
        public void resize(long bytes) throws BlockException {
            throw new BlockException(Kind.UNSUPPORTED, "only the state machine resizes an image");
        }
    }

    ReplicaDisk(SimulatedReplica replica, StoredReplica stored, Nodes.Setup setup) throws IOException {
        this.replica = replica;
        this.stored = stored;
        snapshotSpace = setup.snapshotSpace();
        image = new Gate(new Window(setup.decorator().apply(new Gate(stored.image))));
        device = setup.layer().over(image);
    }

    void grow(long bytes) throws IOException {
        stored.grow(bytes);
        long _ = image.remeasure();
    }

    byte[] read(long offset, int length) throws BlockException {
        requireRunning();
        byte[] data = new byte[length];
        device.read(offset, ByteBuffer.wrap(data));
        return data;
    }

    /// Reads a block. The last one of the disk is padded with zeroes.
    byte[] readBlock(long block) throws BlockException {
        return Arrays.copyOf(read(block * BLOCK_BYTES, length(block)), BLOCK_BYTES);
    }

    private int length(long block) {
        return (int) Math.min(BLOCK_BYTES, stored.size - block * BLOCK_BYTES);
    }

    /// Returns the blocks in a range that may have data.
    SortedSet<Long> dataBlocks(long offset, long end) throws BlockException {
        requireRunning();
        SortedSet<Long> blocks = new TreeSet<>();
        for (long at = offset; at < end; ) {
            for (Extent extent : device.extents(at, end - at)) {
                at = extent.end();
                for (long block = extent.offset() / BLOCK_BYTES;
                        extent.kind() == Extent.Kind.DATA && block * BLOCK_BYTES < at;
                        block++) {
                    blocks.add(block);
                }
            }
        }
        return blocks;
    }

    /// Returns the content of those of some blocks that may have data.
    SortedMap<Long, byte[]> contents(BitSet blocks) throws BlockException {
        SortedMap<Long, byte[]> contents = new TreeMap<>();
        for (int from = blocks.nextSetBit(0); from >= 0; from = blocks.nextSetBit(blocks.nextClearBit(from))) {
            long end = Math.min(stored.size, (long) blocks.nextClearBit(from) * BLOCK_BYTES);
            for (long block : dataBlocks((long) from * BLOCK_BYTES, end)) {
                contents.put(block, readBlock(block));
            }
        }
        return contents;
    }

    /// Returns the write that gives a block some content.
    Write blockWrite(long block, byte[] content) {
        return Write.of(block * BLOCK_BYTES, Arrays.copyOf(content, length(block)));
    }

    /// Carries out a write, and keeps the content of the snapshots.
    void write(Write write) throws BlockException {
        change(write, true);
    }

    /// Carries out a write that also changes the snapshots which share its blocks with the image.
    void repair(Write write) throws BlockException {
        change(write, false);
    }

    private void change(Write write, boolean saves) throws BlockException {
        requireRunning();
        stored.mark(write.offset(), write.length());
        try {
            stored.image.requireWorking();
            for (Write part : write.data().isPresent() ? List.of(write) : zeroesForData(write)) {
                for (long block = part.offset() / BLOCK_BYTES; saves && block * BLOCK_BYTES < part.end(); block++) {
                    save(block);
                }
                requireRunning();
                device.write(part.offset(), ByteBuffer.wrap(part.data().orElseThrow()), WriteFlag.NONE);
            }
            stored.modifiedMillis = Time.now().toEpochMilli();
        } catch (BlockException e) {
            if (e.kind() != Kind.NO_SPACE) {
                replica.post(new Event.DiskFailed(e.getMessage(), false));
            }
            throw e;
        }
    }

    private List<Write> zeroesForData(Write zero) throws BlockException {
        List<Write> parts = new ArrayList<>();
        for (long block : dataBlocks(zero.offset(), zero.end())) {
            long from = Math.max(zero.offset(), block * BLOCK_BYTES);
            parts.add(Write.of(from, new byte[(int) (Math.min(zero.end(), (block + 1) * BLOCK_BYTES) - from)]));
        }
        return parts;
    }

    private void save(long block) throws BlockException {
        if (stored.journal.stream().anyMatch(it -> !it.saved.containsKey(block))) {
            byte[] before = readBlock(block);
            if (!Arrays.equals(before, Image.ZEROES)) {
                snapshotSpace.admit(BLOCK_BYTES);
                stored.image.requireSpace();
            }
            stored.journal.forEach(it -> it.saved.putIfAbsent(block, before));
        }
    }

    void flush() throws BlockException {
        requireRunning();
        try {
            stored.image.flush();
            device.flush();
        } catch (BlockException e) {
            replica.post(new Event.DiskFailed(e.getMessage(), true));
            throw e;
        }
    }

    void requireRunning() throws BlockException {
        if (replica.isEnded()) {
            throw new BlockException(Kind.GONE, "this node no longer serves the disk");
        }
    }
}
