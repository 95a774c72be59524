package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Objects;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;

/// The blocks in which a target differs from a source. Neither may change between the comparison and [#write].
public final class Delta {
    private static final long BLOCK_BYTES_MIN = 4096;

    /// Limits the bitmap to 32 MiB. A disk of over 1 TiB has larger blocks.
    private static final long BLOCKS_MAX = 1L << 28;

    private static final int READ_BYTES = CopyOptions.REQUEST_BYTES_DEFAULT;

    private final long sizeBytes;
    private final long blockBytes;
    private final ClusterBitmap blocks;

    private Delta(long sizeBytes) {
        this.sizeBytes = sizeBytes;
        blockBytes = Math.max(BLOCK_BYTES_MIN, Long.highestOneBit(2 * Math.ceilDiv(sizeBytes, BLOCKS_MAX) - 1));
        blocks = new ClusterBitmap(Math.ceilDiv(sizeBytes, blockBytes));
    }

    /// Compares a source with the start of a target. A shorter target counts as padded with zeroes, and a range that
    /// it cannot read as different.
    public static Delta between(Gate source, Gate target) throws IOException {
        Delta delta = new Delta(source.size());
        // With allocation, the copy does not split its chunks at each block of zeroes.
        Interruption.copy(new DeviceCopy(
                source, delta.new ComparingSink(target), source.size(), CopyOptions.DEFAULT.withAllocation(true)));
        return delta;
    }

    /// Returns all blocks of a source, for a target whose reads cannot be trusted.
    public static Delta all(Gate source) {
        Delta delta = new Delta(source.size());
        long _ = delta.blocks.set(0, delta.blocks.size());
        return delta;
    }

    /// Returns the size of the extents with data from an offset to a disk's end. It reads no data.
    public static long allocatedBytes(BlockDevice disk, long from) throws BlockException {
        long bytes = 0;
        for (long at = from; at < disk.size(); ) {
            for (Extent extent : disk.extents(at, disk.size() - at)) {
                bytes += extent.kind() == Extent.Kind.DATA ? extent.length() : 0;
                at = extent.end();
            }
        }
        return bytes;
    }

    /// Returns the size of a disk's blocks that are not all zeroes. It reads all data.
    public static long nonZeroBytes(Gate disk) throws IOException {
        return between(disk, Gate.readOnly(RawDevice.window(disk, 0, 0))).bytes();
    }

    /// Returns the size of the differing blocks.
    public long bytes() {
        return blocks.count() * blockBytes;
    }

    /// Copies the differing blocks, without a flush.
    public void write(Gate source, Gate target) throws IOException {
        Selection differing = new Selection(source, it -> Selection.marked(it, blocks, blockBytes), blocks, blockBytes);
        Interruption.copy(
                new DeviceCopy(Gate.readOnly(differing), target, sizeBytes, CopyOptions.DEFAULT.with(false, true)));
    }

    /// Marks the blocks that a copy would change. Thread-safe.
    private final class ComparingSink implements Sink {
        private final Gate target;
        private final ByteBuffer zeroes = ByteBuffer.allocate(READ_BYTES);
        private final Queue<ByteBuffer> buffers = new ConcurrentLinkedQueue<>();

        ComparingSink(Gate target) {
            this.target = target;
        }

        @Override
        public void write(long offset, ByteBuffer bytes) throws BlockException {
            int length = bytes.remaining();
            ByteBuffer found = Objects.requireNonNullElseGet(buffers.poll(), () -> CopyBuffers.allocate(READ_BYTES));
            boolean isRead = read(offset, found.slice(0, length));
            for (int at = 0, step; at < length; at += step) {
                step = (int) Math.min(length - at, blockBytes - (offset + at) % blockBytes);
                if (!isRead || !found.slice(at, step).equals(bytes.slice(bytes.position() + at, step))) {
                    boolean _ = blocks.set((offset + at) / blockBytes);
                }
            }
            buffers.add(found);
        }

        /// Returns false if the range is unreadable, which a write may cure.
        private boolean read(long offset, ByteBuffer buffer) throws BlockException {
            int present = Math.clamp(target.size() - offset, 0, buffer.remaining());
            try {
                if (present > 0) {
                    target.read(offset, buffer.slice(0, present));
                }
                Zeroes.put(buffer.position(present));
                return true;
            } catch (BlockException e) {
                if (e.kind() == BlockException.Kind.GONE || e.kind() == BlockException.Kind.TIMEOUT) {
                    throw e;
                }
                return false;
            }
        }

        @Override
        public void zero(long offset, long length) throws BlockException {
            long end = Math.min(offset + length, target.size());
            for (long at = offset; at < end; ) {
                for (Extent extent : target.extents(at, end - at)) {
                    for (; extent.kind() == Extent.Kind.DATA && at < extent.end(); at += READ_BYTES) {
                        write(at, zeroes.slice(0, (int) Math.min(READ_BYTES, extent.end() - at)));
                    }
                    at = extent.end();
                }
            }
        }
    }
}
