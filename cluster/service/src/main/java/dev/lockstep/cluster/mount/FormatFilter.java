package dev.lockstep.cluster.mount;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Digests;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Resizable;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.BitSet;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// Makes the first format of a volume atomic. Thread-safe; one format runs at a time.
///
/// During a format, the first block stays in memory. In its place the volume has a *marker*: `MAGIC`, and a Bloom
/// filter of the sectors that the format may have written. After a crash, it tells their content from other data.
/// Each sector of the marker ends with its own checksum, so a torn update is valid and a client's write is not.
final class FormatFilter extends FilterDevice implements Resizable {
    private static final int SECTOR_BYTES = 512;
    private static final int BLOCK_BYTES = 4096;
    private static final int CHUNK_BYTES = 1 << 20;
    private static final byte[] MAGIC = "Lockstep: unfinished format, v1\n".getBytes(StandardCharsets.US_ASCII);
    private static final int PAYLOAD_BYTES = SECTOR_BYTES - Integer.BYTES;
    private static final int MARKER_BYTES = BLOCK_BYTES / SECTOR_BYTES * PAYLOAD_BYTES;
    private static final int FILTER_BITS = (MARKER_BYTES - MAGIC.length) * Byte.SIZE;
    private static final ByteBuffer ZEROES = ByteBuffer.allocate(BLOCK_BYTES).asReadOnlyBuffer();

    /// A format that is under way.
    ///
    /// @param recorded the filter in the volume's marker
    private record Format(ByteBuffer firstBlock, BitSet recorded) {}

    private interface ChunkVisitor {
        /// Returns whether to continue.
        boolean visit(long offset, int length, BitSet hashes) throws BlockException;
    }

    /// Orders the requests on the first block and on the marker during a format.
    private final RangeLock order = new RangeLock();

    private volatile @Nullable Format format;

    FormatFilter(BlockDevice disk) {
        super(disk);
    }

    /// Whether the disk has only zeroes, and the remains of an interrupted format.
    boolean isEmpty() throws BlockException {
        BitSet recorded = readMarker();
        return visitData(
                recorded.isEmpty() ? 0 : BLOCK_BYTES,
                (_, _, hashes) -> hashes.stream().allMatch(recorded::get));
    }

    /// Formats a disk that [#isEmpty]. After a failure or a crash, it still is.
    ///
    /// @param mkfs has completed its writes to this device when it returns
    void format(Task.Action mkfs) throws IOException, InterruptedException {
        if (!readMarker().isEmpty()) {
            boolean _ = visitData(BLOCK_BYTES, (offset, length, _) -> {
                child.zero(offset, length, WriteFlag.UNMAP);
                return true;
            });
            child.flush();
        }
        Format begun = new Format(ByteBuffer.allocate(BLOCK_BYTES), new BitSet());
        format = begun;
        try {
            mkfs.run();
            child.flush();
            try (var _ = order.exclusive(0, BLOCK_BYTES)) {
                child.write(0, begun.firstBlock.duplicate(), WriteFlag.DURABLE);
            }
        } finally {
            format = null;
        }
    }

    /// Returns the marker's filter; empty if there is no marker.
    private BitSet readMarker() throws BlockException {
        ByteBuffer block = ByteBuffer.allocate(BLOCK_BYTES);
        child.read(0, block.slice(0, (int) Math.min(BLOCK_BYTES, size())));
        ByteBuffer marker = ByteBuffer.allocate(MARKER_BYTES);
        for (int at = 0; at < BLOCK_BYTES; at += SECTOR_BYTES) {
            if (block.getInt(at + PAYLOAD_BYTES) != Digests.crc32c(block.slice(at, PAYLOAD_BYTES))
                    && !Zeroes.fill(block, at, SECTOR_BYTES)) {
                return new BitSet();
            }
            marker.put(block.slice(at, PAYLOAD_BYTES));
        }
        return marker.slice(0, MAGIC.length).equals(ByteBuffer.wrap(MAGIC))
                ? BitSet.valueOf(marker.position(MAGIC.length))
                : new BitSet();
    }

    private void writeMarker(BitSet filter) throws BlockException {
        ByteBuffer marker = ByteBuffer.allocate(MARKER_BYTES).put(MAGIC).put(filter.toByteArray());
        ByteBuffer block = ByteBuffer.allocate(BLOCK_BYTES);
        for (int at = 0; at < MARKER_BYTES; at += PAYLOAD_BYTES) {
            block.put(marker.slice(at, PAYLOAD_BYTES)).putInt(Digests.crc32c(marker.slice(at, PAYLOAD_BYTES)));
        }
        child.write(0, block.flip(), WriteFlag.DURABLE);
    }

    /// Visits the chunks that are not all zeroes, and returns whether it has reached the end of the disk.
    private boolean visitData(long from, ChunkVisitor visitor) throws BlockException {
        ByteBuffer chunk = ByteBuffer.allocate(CHUNK_BYTES);
        for (long at = from; at < size(); ) {
            for (Extent extent : child.extents(at, size() - at)) {
                for (; extent.kind() == Extent.Kind.DATA && at < extent.end(); at += CHUNK_BYTES) {
                    int length = (int) Math.min(CHUNK_BYTES, extent.end() - at);
                    child.read(at, chunk.clear().limit(length));
                    BitSet hashes = hash(chunk.rewind());
                    if (!hashes.isEmpty() && !visitor.visit(at, length, hashes)) {
                        return false;
                    }
                }
                at = extent.end();
            }
        }
        return true;
    }

    /// Returns two bits for each sector that is not all zeroes.
    private static BitSet hash(ByteBuffer data) {
        BitSet hashes = new BitSet();
        for (int at = data.position(); at < data.limit(); at += SECTOR_BYTES) {
            ByteBuffer sector = data.slice(at, Math.min(SECTOR_BYTES, data.limit() - at));
            if (!Zeroes.fill(sector)) {
                long checksum = Integer.toUnsignedLong(Digests.crc32c(sector));
                hashes.set((int) (checksum % FILTER_BITS));
                hashes.set((int) (checksum / FILTER_BITS % FILTER_BITS));
            }
        }
        return hashes;
    }

    private static int bytesInFirstBlock(long offset, long length) {
        return (int) Math.clamp(BLOCK_BYTES - offset, 0, length);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        Format running = format;
        int start = target.position();
        int withheld = bytesInFirstBlock(offset, target.remaining());
        child.read(offset, target);
        if (running != null && withheld > 0) {
            try (var _ = order.exclusive(0, BLOCK_BYTES)) {
                target.put(start, running.firstBlock, (int) offset, withheld);
            }
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        Format running = format;
        int withheld = running == null ? 0 : record(running, offset, source);
        if (source.hasRemaining()) {
            child.write(offset + withheld, source, flags);
        }
    }

    /// Adds a write to the marker, consumes its part of the first block, and returns the length of that part.
    private int record(Format running, long offset, ByteBuffer source) throws BlockException {
        int withheld = bytesInFirstBlock(offset, source.remaining());
        BitSet hashes = hash(source);
        try (var _ = order.exclusive(0, BLOCK_BYTES)) {
            hashes.or(running.recorded);
            if (!hashes.equals(running.recorded)) {
                writeMarker(hashes);
                running.recorded.or(hashes);
            }
            if (withheld > 0) {
                running.firstBlock.put((int) offset, source, source.position(), withheld);
                source.position(source.position() + withheld);
            }
        }
        return withheld;
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        int withheld = format == null ? 0 : bytesInFirstBlock(offset, length);
        if (withheld > 0) {
            write(offset, ZEROES.slice(0, withheld), Set.of());
        }
        if (withheld < length) {
            child.zero(offset + withheld, length - withheld, flags);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        if (format == null) {
            child.discard(offset, length);
        } else {
            zero(offset, length, WriteFlag.UNMAP);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return format == null && child.readNow(offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return format == null && child.writeNow(offset, source);
    }

    @Override
    public long remeasure() {
        return size();
    }

    @Override
    public void resize(long bytes) throws BlockException {
        throw new BlockException(BlockException.Kind.UNSUPPORTED, "run `lockstep volume resize` instead");
    }
}
