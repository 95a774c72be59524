package dev.lockstep.cluster.pool;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.journal.SpaceGuard;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.HostRuntime;
import dev.lockstep.runtime.Time;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.OptionalLong;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// Rejects the writes of one replica that would allocate the reserve of its file system. Thread-safe.
///
/// A measurement permits writes of a fraction of the free space for one second, and those need no system call. Only a
/// write that may not fit is compared with the image's holes.
///
/// A file system must write before it can discard. Each replica therefore has a small allowance within the reserve,
/// and the operator can [#grant] it more.
public final class Reserve {
    /// What a replica's writes are for at present.
    public enum Purpose {
        /// Its first copy, or an import. It leaves twice the reserve, so that other volumes can still be written.
        COPY,
        /// The requests of clients.
        CLIENTS,
        /// The resync of an established member. It may use half of the reserve, because pools of one size fill at
        /// almost the same write, and the first one must be able to catch up.
        RESYNC
    }

    private static final long VALID_NANOS = TimeUnit.SECONDS.toNanos(1);

    /// Longer than the pause between two attempts at a resync.
    private static final long EXHAUSTED_NANOS = TimeUnit.MINUTES.toNanos(1);

    /// A measurement permits this fraction of the space above the limit, because other volumes use it too.
    private static final int SHARES = 16;

    /// The assumed unit of allocation.
    private static final int BLOCK_BYTES = 4096;

    private static final long ALLOWANCE_BYTES_MAX = 16 << 20;

    /// Larger writes, which are probably file data, leave half of the allowance to metadata.
    private static final int SMALL_WRITE_BYTES = 64 << 10;

    /// Creating and removing a redo log takes about as long as this many syncs.
    private static final int LOG_WRITES_MIN = 16;

    private static final Duration GRANT_DURATION = Duration.ofHours(1);

    /// @param floorBytes the free space that writes leave until the `end`
    private record Grant(long floorBytes, Deadline end) {}

    private final Supplier<Pool.Space> space;
    private final Supplier<Purpose> purpose;

    /// Bounds the threads that a hung file system can take.
    private final Semaphore measuring = new Semaphore(16);

    /// How much may be written without a measurement.
    private final AtomicLong creditBytes = new AtomicLong();

    /// What the writes in flight may allocate, which a measurement does not show yet.
    private final AtomicLong pendingBytes = new AtomicLong();

    /// The used part of the allowance. Discards and ample space restore it.
    private final AtomicLong spentBytes = new AtomicLong();

    private volatile @Nullable Grant grant;

    /// Accounts for the data of the replica's snapshots; null before [#guardSnapshots].
    private volatile @Nullable Reserve snapshots;

    private volatile long measuredNanos = Time.nanos();

    /// Whether a resync has used the reserve. Clients then have the same limit, or the member would leave again at
    /// once.
    private volatile boolean borrowing;

    /// The [Time#nanos] at which a write last lacked space.
    private volatile OptionalLong rejectedNanos = OptionalLong.empty();

    /// @param space measures the file system, and may block. A size of 0 means that it is unknown
    /// @param purpose must not block
    public Reserve(Supplier<Pool.Space> space, Supplier<Purpose> purpose) {
        this.space = space;
        this.purpose = purpose;
    }

    /// Returns a disk whose writes keep the reserve.
    public BlockDevice guard(BlockDevice disk) {
        return new Guard(disk);
    }

    /// Returns a guard that keeps the reserve from the replica's snapshots. Their copies from other replicas leave
    /// twice the reserve.
    ///
    /// @param pool measures the file system of the snapshots, which is not that of an adopted image
    /// @param mayLog whether a redo log is safe; see [SpaceGuard#admitsLog]
    public SpaceGuard guardSnapshots(Supplier<Pool.Space> pool, BooleanSupplier mayLog) {
        Reserve own = new Reserve(pool, purpose);
        snapshots = own;
        return new SpaceGuard() {
            @Override
            public void admit(long bytes) throws BlockException {
                if (!own.takeCredit(bytes) && !own.fits(bytes, pendingBytes.get(), () -> bytes)) {
                    rejectedNanos = OptionalLong.of(Time.nanos());
                    throw noSpaceFor("the data of snapshots");
                }
            }

            @Override
            public boolean admitsLog(int recentWrites) {
                return recentWrites >= LOG_WRITES_MIN && mayLog.getAsBoolean();
            }

            @Override
            public void admitCopy(long bytes) throws BlockException {
                Pool.Space now = measure(pool);
                if (now.totalBytes() > 0 && bytes > now.copyBytes()) {
                    throw noSpaceFor("a copy of the snapshots");
                }
            }
        };
    }

    private static BlockException noSpaceFor(String what) {
        return new BlockException(
                BlockException.Kind.NO_SPACE,
                "No space left in the pool for %s; delete snapshots, or add space".formatted(what));
    }

    /// Lets the replica take half of what remains of the reserve, apart from its last eighth, for an hour. A client
    /// that keeps writing thus leaves space for another attempt. It blocks.
    ///
    /// @return how much the replica may now allocate; empty if its file system is not nearly full
    public OptionalLong grant() {
        Reserve journal = snapshots;
        OptionalLong forSnapshots = journal == null ? OptionalLong.empty() : journal.grant();
        Pool.Space now = measure(space);
        if (now.totalBytes() == 0 || now.copyBytes() > 0) {
            return forSnapshots;
        }
        long last = now.reserveBytes() / 8;
        long floor = (last + Math.clamp(now.freeBytes(), last, now.reserveBytes())) / 2;
        grant = new Grant(floor, Deadline.after(GRANT_DURATION));
        return OptionalLong.of(Math.max(0, now.freeBytes() - floor));
    }

    /// Renews the credit, and returns whether a write may proceed.
    ///
    /// @param neededBytes the most that the write may allocate
    /// @param earlierBytes what the writes that began earlier may allocate
    /// @param exactBytes determines what the write allocates
    private boolean fits(long neededBytes, long earlierBytes, IoCall<Long, BlockException> exactBytes)
            throws BlockException {
        Pool.Space now = measure(space);
        Purpose current = purpose.get();
        long reserve = now.reserveBytes();
        long left = now.totalBytes() == 0 ? Long.MAX_VALUE : now.freeBytes() - earlierBytes;
        borrowing = left - neededBytes < reserve && (borrowing || current == Purpose.RESYNC);
        long limit = current == Purpose.COPY ? 2 * reserve : borrowing ? reserve / 2 : reserve;
        Grant granted = grant;
        if (now.copyBytes() > 0) {
            spentBytes.set(0);
        } else if (granted != null && current != Purpose.COPY && !granted.end().hasPassed()) {
            limit = Math.min(limit, granted.floorBytes());
        }
        creditBytes.set(Math.max(0, left - neededBytes - limit) / SHARES);
        measuredNanos = Time.nanos();
        long room = Math.max(0, left - limit);
        long bytes = neededBytes <= room ? neededBytes : exactBytes.run();
        return bytes <= room
                || (current != Purpose.COPY && left - bytes >= reserve / 3 && takeAllowance(bytes, reserve));
    }

    private boolean takeAllowance(long bytes, long reserveBytes) {
        long allowance = Math.min(reserveBytes / 8, ALLOWANCE_BYTES_MAX) / (bytes > SMALL_WRITE_BYTES ? 2 : 1);
        return spentBytes.getAndUpdate(spent -> spent + bytes <= allowance ? spent + bytes : spent) + bytes
                <= allowance;
    }

    /// Like the write that needs it, a measurement cannot be interrupted.
    private Pool.Space measure(Supplier<Pool.Space> source) {
        measuring.acquireUninterruptibly();
        try {
            return CompletableFuture.supplyAsync(source, HostRuntime.CURRENT::startOnDisk)
                    .join();
        } finally {
            measuring.release();
        }
    }

    /// Whether a write has lacked space in the last minute, and since the last [#reset].
    public boolean isExhausted() {
        return rejectedNanos.stream().anyMatch(it -> Time.nanos() - it < EXHAUSTED_NANOS);
    }

    /// Forgets that a write has lacked space.
    public void reset() {
        rejectedNanos = OptionalLong.empty();
    }

    private boolean takeCredit(long bytes) {
        return Time.nanos() - measuredNanos < VALID_NANOS && creditBytes.addAndGet(-bytes) >= 0;
    }

    /// Returns the size of the blocks that a range touches.
    private static long blockBytes(long offset, long length) {
        return (Math.ceilDiv(offset + length, BLOCK_BYTES) - offset / BLOCK_BYTES) * BLOCK_BYTES;
    }

    private final class Guard extends FilterDevice {
        Guard(BlockDevice disk) {
            super(disk);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            allocate(offset, source.remaining(), () -> {
                child.write(offset, source, flags);
                return true;
            });
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
            return takeCredit(blockBytes(offset, source.remaining())) && child.writeNow(offset, source);
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            if (flags.contains(WriteFlag.MAY_UNMAP)) {
                release(offset, length, () -> {
                    child.zero(offset, length, flags);
                    return true;
                });
                return;
            }
            allocate(offset, length, () -> {
                child.zero(offset, length, flags);
                return true;
            });
        }

        @Override
        public void discard(long offset, long length) throws BlockException {
            release(offset, length, () -> {
                child.discard(offset, length);
                return true;
            });
        }

        /// Returns the space that a discard frees to the allowance.
        private void release(long offset, long length, IoCall<Boolean, BlockException> discard) throws BlockException {
            long bytes = spentBytes.get() == 0 ? 0 : Math.max(0, length - holeBytes(offset, length));
            boolean _ = discard.run();
            spentBytes.updateAndGet(spent -> Math.max(0, spent - bytes));
        }

        private void allocate(long offset, long length, IoCall<Boolean, BlockException> write) throws BlockException {
            long bytes = blockBytes(offset, length);
            long pending = pendingBytes.addAndGet(bytes);
            try {
                if (!takeCredit(bytes)) {
                    admit(offset, length, pending - bytes);
                }
                boolean _ = write.run();
            } catch (BlockException e) {
                if (e.kind() == BlockException.Kind.NO_SPACE) {
                    rejectedNanos = OptionalLong.of(Time.nanos());
                    creditBytes.set(0);
                }
                throw e;
            } finally {
                pendingBytes.addAndGet(-bytes);
            }
        }

        /// @param earlierBytes what the writes that began before this one may allocate
        private void admit(long offset, long length, long earlierBytes) throws BlockException {
            if (!fits(blockBytes(offset, length), earlierBytes, () -> holeBytes(offset, length))) {
                throw BlockException.at(
                        BlockException.Kind.NO_SPACE,
                        this,
                        "write",
                        offset,
                        length,
                        "No space left in the pool, apart from its reserve");
            }
        }

        private long holeBytes(long offset, long length) throws BlockException {
            long bytes = 0;
            for (long at = offset; at < offset + length; ) {
                for (Extent extent : child.extents(at, offset + length - at)) {
                    bytes += extent.kind() == Extent.Kind.DATA ? 0 : blockBytes(extent.offset(), extent.length());
                    at = extent.end();
                }
            }
            return bytes;
        }
    }
}
