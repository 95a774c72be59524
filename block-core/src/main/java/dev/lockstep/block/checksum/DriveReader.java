package dev.lockstep.block.checksum;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.PageCache;
import java.nio.ByteBuffer;
import java.util.BitSet;
import java.util.Map;
import java.util.NavigableMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentSkipListMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import java.util.function.LongSupplier;

/// Reads whole blocks around bad sectors, and remembers those that a drive was slow to fail. Thread-safe.
///
/// A drive retries a bad sector for seconds, and serves little else meanwhile. Such a block therefore counts as
/// unreadable without a request, until it is written or a pause has passed.
public final class DriveReader {
    private static final long SLOW_NANOS = TimeUnit.MILLISECONDS.toNanos(100);

    private static final long STALL_NANOS = TimeUnit.SECONDS.toNanos(1);

    /// The pause as a multiple of the failed read's duration, so that a bad sector takes 1 % of the drive's time.
    private static final int PAUSE_FACTOR = 100;

    /// How far the kernel's readahead and folios may reach: 2 MiB.
    private static final int NEIGHBOUR_BLOCKS = 512;

    /// @param mayBeCached whether only direct I/O has failed, so that the page cache may still hold the block
    private record Sector(long retryNanos, boolean mayBeCached) {}

    /// The slow sectors by their block numbers.
    private final NavigableMap<Long, Sector> sectors = new ConcurrentSkipListMap<>();

    /// When each thread's present read began.
    private final Map<Thread, Long> running = new ConcurrentHashMap<>();

    private final AtomicBoolean hasFailedSlowly = new AtomicBoolean();
    private final BooleanSupplier hasDiskFailed;
    private final LongSupplier nanoTime;

    /// @param hasDiskFailed whether read errors show nothing about single blocks, and are thrown
    public DriveReader(BooleanSupplier hasDiskFailed, LongSupplier nanoTime) {
        this.hasDiskFailed = hasDiskFailed;
        this.nanoTime = nanoTime;
    }

    /// Reads without blocking and without moving the buffer's position, and returns whether that has succeeded.
    public boolean readNow(BlockDevice image, long offset, ByteBuffer data) throws BlockException {
        return !hasSector(offset, data.remaining(), NEIGHBOUR_BLOCKS) && image.readNow(offset, data.duplicate());
    }

    /// Reads without moving the buffer's position, and returns the unreadable blocks, counted from the offset.
    public BitSet read(BlockDevice image, long offset, ByteBuffer data) throws BlockException {
        BitSet unreadable = new BitSet(0);
        boolean isDirect = PageCache.isBypassed() || hasSector(offset, data.remaining(), NEIGHBOUR_BLOCKS);
        if (hasSector(offset, data.remaining(), 0) || !tryRead(image, offset, data, isDirect)) {
            for (int index = 0; index < Math.ceilDiv(data.remaining(), BLOCK_BYTES); index++) {
                unreadable.set(
                        index,
                        !readBlock(image, offset / BLOCK_BYTES + index, CheckedBlocks.block(data, index), isDirect));
            }
        }
        return unreadable;
    }

    private boolean hasSector(long offset, int length, int marginBlocks) {
        Long next = sectors.isEmpty() ? null : sectors.ceilingKey(offset / BLOCK_BYTES - marginBlocks);
        return next != null && next < Math.ceilDiv(offset + length, BLOCK_BYTES) + marginBlocks;
    }

    /// Tries direct I/O first. In the page cache, one bad sector fails all blocks that share its folio.
    private boolean readBlock(BlockDevice image, long block, ByteBuffer data, boolean mayBeCached)
            throws BlockException {
        Sector sector = sectors.get(block);
        long began = nanoTime.getAsLong();
        if (sector == null || began - sector.retryNanos >= 0) {
            // A concurrent write removes this entry, so that the failure is not remembered for the new data.
            Sector trial = new Sector(began, sector == null ? mayBeCached : sector.mayBeCached);
            sectors.put(block, trial);
            try {
                if (tryRead(image, block * BLOCK_BYTES, data, true)) {
                    return true;
                }
                long took = nanoTime.getAsLong() - began;
                sector = new Sector(began + PAUSE_FACTOR * took, trial.mayBeCached);
                if (took >= SLOW_NANOS && sectors.size() <= BlockLedger.RUNS_MAX) {
                    sectors.replace(block, sector);
                }
            } finally {
                sectors.remove(block, trial);
            }
        }
        if (!sector.mayBeCached || PageCache.isBypassed()) {
            return false;
        }
        boolean isCached = tryRead(image, block * BLOCK_BYTES, data, false);
        sectors.replace(block, new Sector(sector.retryNanos, isCached));
        return isCached;
    }

    private boolean tryRead(BlockDevice image, long offset, ByteBuffer data, boolean isDirect) throws BlockException {
        long began = nanoTime.getAsLong();
        running.put(Thread.currentThread(), began);
        try {
            if (isDirect) {
                PageCache.bypassing(() -> image.read(offset, data.duplicate()));
            } else {
                image.read(offset, data.duplicate());
            }
            return true;
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.IO || hasDiskFailed.getAsBoolean()) {
                throw e;
            }
            if (nanoTime.getAsLong() - began >= SLOW_NANOS) {
                hasFailedSlowly.set(true);
            }
            return false;
        } finally {
            running.remove(Thread.currentThread());
        }
    }

    /// Makes the next read of a block that was unreadable before a restart a single one with direct I/O.
    void suspect(long block) {
        sectors.put(block, new Sector(nanoTime.getAsLong(), false));
    }

    /// Whether a read has been running for more than a second.
    boolean hasStalledRead() {
        long now = nanoTime.getAsLong();
        return running.values().stream().anyMatch(began -> now - began > STALL_NANOS);
    }

    /// Forgets the sectors of some blocks, which have been written.
    public void forget(long first, long end) {
        if (!sectors.isEmpty()) {
            sectors.subMap(first, end).clear();
        }
    }

    /// Returns whether a slow read has failed since the last call.
    boolean pollSlowFailure() {
        return hasFailedSlowly.getAndSet(false);
    }
}
