package dev.lockstep.repagent.hub.storage;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.TrackingFilter;
import dev.lockstep.block.journal.Damage;
import dev.lockstep.repagent.Protocol;
import java.nio.ByteBuffer;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Lists the 4 KiB blocks of a writable clone that cannot be read, in whichever file their data is. Thread-safe.
public abstract class BadBlockFilter extends TrackingFilter {
    private final Locking locking = new Locking(new RangeLock(), false);
    private final ClusterBitmap bad;

    public BadBlockFilter(BlockDevice child) {
        super(child);
        bad = new ClusterBitmap(Math.ceilDiv(child.size(), BLOCK_BYTES));
    }

    /// Returns the blocks that have failed, and have not been overwritten or passed a check since.
    ClusterBitmap bad() {
        return bad;
    }

    /// Describes the bad blocks, or returns null.
    public @Nullable Damage damage() {
        return bad.count() == 0
                ? null
                : new Damage(
                        description(),
                        "%d KiB cannot be read from the hub's drive, the first at offset %d"
                                .formatted(bad.count() * BLOCK_BYTES / 1024, bad.nextSet(0) * BLOCK_BYTES));
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        BlockException failure = readAround(offset, target.slice());
        if (failure != null) {
            throw failure;
        }
        target.position(target.limit());
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return child.readNow(offset, target);
    }

    /// Fills a buffer from index 0, with zeroes for the bad blocks, and returns the error of one of them or null.
    private @Nullable BlockException readAround(long offset, ByteBuffer target) throws BlockException {
        if (failureOf(() -> child.read(offset, target.duplicate())) == null) {
            return null;
        }
        BlockException last = null;
        for (int done = 0; done < target.limit(); ) {
            long at = offset + done;
            ByteBuffer block =
                    target.slice(done, (int) Math.min(target.limit() - done, BLOCK_BYTES - at % BLOCK_BYTES));
            // In the page cache, one bad sector fails all blocks that share its folio.
            BlockException failure = failureOf(() -> PageCache.bypassing(() -> child.read(at, block.duplicate())));
            if (failure != null) {
                last = failure;
                bad.set(at / BLOCK_BYTES);
                Zeroes.put(block);
            }
            done += block.limit();
        }
        return last;
    }

    private static @Nullable BlockException failureOf(PageCache.Reading read) throws BlockException {
        try {
            read.run();
            return null;
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO && e.kind() != BlockException.Kind.CORRUPT) {
                throw e;
            }
            return e;
        }
    }

    /// Reads all data, to find the bad blocks.
    public void scan(BooleanSupplier isCancelled) throws BlockException {
        ExtentCursor extents = new ExtentCursor(child::extents, size());
        ByteBuffer buffer = CopyBuffers.allocate(CopyBuffers.BYTES);
        for (long at = 0, length; at < size() && !isCancelled.getAsBoolean(); at += length) {
            length = extents.zeroBytes(at);
            if (length == 0) {
                length = Math.min(buffer.capacity(), size() - at);
                var _ = readAround(at, buffer.limit((int) length));
            }
        }
    }

    /// Reads the bad blocks again.
    ///
    /// @param zeroes whether to replace those that still fail with zeroes
    public void recheck(boolean zeroes) throws BlockException {
        for (long block = bad.nextSet(0); block < bad.size(); ) {
            // The overlay cannot copy up part of a cluster if the rest is unreadable.
            long at = block * BLOCK_BYTES & -Protocol.CLUSTER_BYTES;
            ByteBuffer cluster = ByteBuffer.allocate((int) Math.min(Protocol.CLUSTER_BYTES, size() - at));
            long end = Math.ceilDiv(at + cluster.limit(), BLOCK_BYTES);
            try (var _ = locking.ranges().exclusive(at, cluster.limit())) {
                if (readAround(at, cluster) == null) {
                    bad.clear(at / BLOCK_BYTES, end);
                } else if (zeroes) {
                    // This fails if a whole journal file is unavailable, which is no reason to zero blocks.
                    var _ = child.extents(at, cluster.limit());
                    child.write(at, cluster.duplicate(), WriteFlag.DURABLE);
                    finish(at, cluster.limit(), null);
                }
            }
            block = bad.nextSet(end);
        }
    }

    @Override
    protected @Nullable Locking locking() {
        return locking;
    }

    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        if (failure == null && bad.count() > 0) {
            long first = Math.ceilDiv(offset, BLOCK_BYTES);
            bad.clear(first, offset + length == size() ? bad.size() : Math.max(first, (offset + length) / BLOCK_BYTES));
        }
    }
}
