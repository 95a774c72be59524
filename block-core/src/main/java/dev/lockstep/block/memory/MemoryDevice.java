package dev.lockstep.block.memory;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Reopenable;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicReferenceArray;
import org.jspecify.annotations.Nullable;

/// A sparse disk in memory. Its contents are lost on [#close].
///
/// The data is stored in chunks, indexed by a two-level table; an absent chunk reads as zeroes. Chunks are
/// installed and removed atomically and are otherwise accessed without locks. That is safe because overlapping
/// requests in flight have no defined order, and disjoint requests access different bytes.
public final class MemoryDevice implements BlockDevice, Reopenable {
    /// The maximum size, 256 TiB, at which the root table (1 Mi entries) takes 4 MiB.
    public static final long SIZE_MAX = 1L << 48;

    /// Small enough that a random write touches little, large enough that the table stays small.
    private static final int CHUNK_BITS = 16;

    private static final int CHUNK_BYTES = 1 << CHUNK_BITS;

    private static final byte[] ZEROES = new byte[CHUNK_BYTES];

    /// A branch of the table has this many chunks, 256 MiB.
    private static final int BRANCH_BITS = 12;

    private static final int BRANCH_CHUNKS = 1 << BRANCH_BITS;

    /// The maximum number of extents in one result.
    private static final int EXTENTS_MAX = 1024;

    private final String name;
    private final long size;
    private volatile AtomicReferenceArray<@Nullable AtomicReferenceArray<byte @Nullable []>> root;

    /// Creates a zero-filled disk of `size` bytes.
    public MemoryDevice(long size) {
        this("memory", size);
    }

    /// Creates a zero-filled disk of `size` bytes, with a name for messages.
    public MemoryDevice(String name, long size) {
        if (size < 0 || size > SIZE_MAX) {
            throw new IllegalArgumentException(
                    "%s: a size of %d bytes; at most %d is possible".formatted(name, size, SIZE_MAX));
        }
        this.name = name;
        this.size = size;
        long branches = (size + (1L << (CHUNK_BITS + BRANCH_BITS)) - 1) >> CHUNK_BITS >> BRANCH_BITS;
        this.root = new AtomicReferenceArray<>((int) branches);
    }

    @Override
    public String description() {
        return name;
    }

    @Override
    public long size() {
        return size;
    }

    @Override
    public Capabilities capabilities() {
        return Capabilities.FULL;
    }

    @Override
    public void read(long offset, ByteBuffer target) {
        long at = offset;
        while (target.hasRemaining()) {
            int start = startInChunk(at);
            int length = Math.min(CHUNK_BYTES - start, target.remaining());
            byte[] chunk = chunk(at);
            target.put(chunk == null ? ZEROES : chunk, start, length);
            at += length;
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        long at = offset;
        while (source.hasRemaining()) {
            int start = startInChunk(at);
            int length = Math.min(CHUNK_BYTES - start, source.remaining());
            source.get(chunkForWriting(at), start, length);
            at += length;
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) {
        clear(offset, length, flags.contains(WriteFlag.MAY_UNMAP));
    }

    @Override
    public void discard(long offset, long length) {
        clear(offset, length, true);
    }

    @Override
    public void flush() {}

    @Override
    public List<Extent> extents(long offset, long length) {
        List<Extent> found = new ArrayList<>();
        long end = offset + length;
        for (long at = offset; at < end && found.size() < ExtentLimit.of(EXTENTS_MAX); ) {
            boolean present = chunk(at) != null;
            long next = at;
            do {
                next = Math.min(end, nextBoundary(next));
            } while (next < end && (chunk(next) != null) == present);
            found.add(Extent.of(at, next - at, present ? Extent.Kind.DATA : Extent.Kind.HOLE));
            at = next;
        }
        return found;
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        read(offset, target);
        return true;
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        write(offset, source, WriteFlag.NONE);
        return true;
    }

    /// Always fails, because reopening would lose the contents.
    @Override
    public Hold hold() throws BlockException {
        throw new BlockException(
                Kind.UNSUPPORTED, "%s: it cannot be reopened, because its contents would be lost".formatted(name));
    }

    @Override
    public void close() {
        root = new AtomicReferenceArray<>(root.length());
    }

    /// Bytes of memory held for contents.
    public long allocatedBytes() {
        long chunks = 0;
        var table = root;
        for (int index = 0; index < table.length(); index++) {
            var branch = table.get(index);
            for (int slot = 0; branch != null && slot < BRANCH_CHUNKS; slot++) {
                chunks += branch.get(slot) == null ? 0 : 1;
            }
        }
        return chunks << CHUNK_BITS;
    }

    private void clear(long offset, long length, boolean unmap) {
        long end = offset + length;
        for (long at = offset; at < end; ) {
            int start = startInChunk(at);
            long next = Math.min(end, nextBoundary(at));
            byte[] chunk = chunk(at);
            if (chunk != null && unmap && next - at == CHUNK_BYTES) {
                drop(at);
            } else if (chunk != null) {
                Arrays.fill(chunk, start, start + (int) (next - at), (byte) 0);
            }
            at = next;
        }
    }

    /// Returns the end of the chunk that contains `at`, or the end of its branch if the whole branch is absent.
    private long nextBoundary(long at) {
        int bits = root.get(branchOf(at)) == null ? CHUNK_BITS + BRANCH_BITS : CHUNK_BITS;
        return ((at >> bits) + 1) << bits;
    }

    private byte @Nullable [] chunk(long at) {
        var branch = root.get(branchOf(at));
        return branch == null ? null : branch.get(slotOf(at));
    }

    private byte[] chunkForWriting(long at) throws BlockException {
        byte[] chunk = chunk(at);
        if (chunk != null) {
            return chunk;
        }
        try {
            var branch = branchForWriting(branchOf(at));
            byte[] fresh = new byte[CHUNK_BYTES];
            byte[] winner = branch.compareAndExchange(slotOf(at), null, fresh);
            return winner == null ? fresh : winner;
        } catch (OutOfMemoryError e) {
            throw new BlockException(Kind.NO_MEMORY, "%s: no memory for 0x%x".formatted(name, at), e);
        }
    }

    private AtomicReferenceArray<byte @Nullable []> branchForWriting(int index) {
        var table = root;
        var branch = table.get(index);
        if (branch == null) {
            var fresh = new AtomicReferenceArray<byte @Nullable []>(BRANCH_CHUNKS);
            branch = table.compareAndExchange(index, null, fresh);
            return branch == null ? fresh : branch;
        }
        return branch;
    }

    private void drop(long at) {
        var branch = root.get(branchOf(at));
        if (branch != null) {
            branch.set(slotOf(at), null);
        }
    }

    private static int branchOf(long at) {
        return (int) (at >> (CHUNK_BITS + BRANCH_BITS));
    }

    private static int slotOf(long at) {
        return (int) (at >> CHUNK_BITS) & (BRANCH_CHUNKS - 1);
    }

    private static int startInChunk(long at) {
        return (int) at & (CHUNK_BYTES - 1);
    }
}
