package dev.lockstep.block.filter.copybeforewrite;

import dev.lockstep.block.Abandonment;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.filter.TrackingFilter;
import dev.lockstep.block.filter.snapshotaccess.SnapshotSource;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BufferOverlay;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// A filter that preserves the clusters of a disk before they change. The package description explains its locking.
public final class CopyBeforeWrite extends TrackingFilter implements SnapshotSource, Abortable {
    /// The time-out applies to each part of this size, so that a long zero or discard request does not exceed it.
    private static final long STEP_BYTES = 16 << 20;

    private final BufferOverlay before;
    private final Gate snapshot;
    private final OnCbwError onError;
    private final Duration timeout;
    private final Abandonment copies = new Abandonment();

    /// The clusters that may have been changed through the filter.
    private final ClusterBitmap changed;

    /// The clusters that the snapshot's reader has discarded.
    private final ClusterBitmap discarded;

    private volatile Consumer<BlockException> onStall = _ -> {};
    private volatile Runnable beforeLoss = () -> {};
    private volatile boolean keepsAll;
    private volatile LongSupplier left;
    private volatile @Nullable BlockException broken;

    /// Creates a filter that fails a write if its old data cannot be preserved.
    ///
    /// @param before receives the old data; its backing device is that of `disk`
    public CopyBeforeWrite(Gate disk, BufferOverlay before) {
        this(disk, before, OnCbwError.BREAK_GUEST_WRITE, Duration.ZERO);
    }

    /// Creates a filter with an error policy.
    ///
    /// @param timeout the time-out for preserving old data; zero for none
    public CopyBeforeWrite(Gate disk, BufferOverlay before, OnCbwError onError, Duration timeout) {
        super(disk);
        this.before = before;
        this.snapshot = Gate.readOnly(before);
        this.onError = onError;
        this.timeout = timeout;
        changed = new ClusterBitmap(Math.ceilDiv(before.size(), (long) before.clusterBytes()));
        discarded = new ClusterBitmap(changed.size());
        left = () -> before.size() - before.heldBytes();
    }

    /// The unit of copying: the requested size, clamped to 64 KiB (QEMU's default) to 256 KiB.
    ///
    /// @param least a power of two, or 0
    public static int clusterBytes(long least) throws BlockException {
        if (least < 0 || Long.bitCount(least) > 1) {
            throw new BlockException(Kind.INVALID, "'min-cluster-size' is %d: give a power of two".formatted(least));
        }
        return Math.clamp(least, 64 << 10, CopyBuffers.BYTES);
    }

    /// Preserves only the clusters that contain a marked range. Called before the first request.
    ///
    /// @param granularity bytes per bit
    public void keepOnly(ClusterBitmap marked, long granularity) {
        ClusterBitmap kept = new ClusterBitmap(discarded.size());
        kept.cover(marked, granularity, clusterBytes(), size());
        for (long from = kept.nextClear(0), to; from < kept.size(); from = kept.nextClear(to)) {
            to = kept.nextSet(from);
            long _ = discarded.set(from, to);
        }
    }

    /// Sets the source of [#leftBytes]. By default that is everything not yet preserved.
    public void copies(LongSupplier bytesLeft) {
        left = bytesLeft;
    }

    /// Sets the listener for a copy that times out or breaks the snapshot, and for [#abort]. It must not block.
    public void onStall(Consumer<BlockException> listener) {
        onStall = listener;
    }

    /// Sets an action that runs before the snapshot breaks, and so before a write whose old data is not preserved.
    public void beforeLoss(Runnable action) {
        beforeLoss = action;
    }

    /// Whether old data was lost, so that the snapshot cannot be read.
    public boolean isBroken() {
        return broken != null;
    }

    /// Stops preserving old data. The error policy applies to the requests that wait for a copy and to later ones. A
    /// filter without a time-out is not affected.
    @Override
    public void abort(BlockException cause) {
        if (!timeout.isZero()) {
            onStall.accept(cause);
            copies.abandon(cause);
        }
    }

    /// Ignores discards of the snapshot, because the old data is a backup.
    public void keepAll() {
        keepsAll = true;
    }

    /// How many bytes are still to be copied.
    public long leftBytes() {
        return left.getAsLong();
    }

    /// How many bytes were changed through the filter, in whole clusters.
    public long changedBytes() {
        return changed.count() * clusterBytes();
    }

    /// The unit of copying in bytes.
    public int clusterBytes() {
        return before.clusterBytes();
    }

    /// Moves the snapshot's point in time to now. No request may be in flight.
    public void renew() {
        before.drop(0, before.size());
        discarded.clear();
    }

    @Override
    protected boolean admit(long offset, long length, boolean mayBlock) throws BlockException {
        if (!mayBlock) {
            return before.preserved(offset, length) || isAllDiscarded(offset, length);
        }
        preserve(offset, length);
        return true;
    }

    @Override
    protected void finish(long offset, long length, @Nullable BlockException failure) {
        long _ = changed.set(offset / clusterBytes(), clusterAfter(offset + length));
    }

    @Override
    public Gate snapshot() throws BlockException {
        BlockException cause = broken;
        if (cause != null) {
            throw cause.again();
        }
        return snapshot;
    }

    @Override
    public boolean isDiscarded(long offset, long length) {
        return !discarded.noneSet(offset / clusterBytes(), clusterAfter(offset + length));
    }

    private boolean isAllDiscarded(long offset, long length) {
        return discarded.allSet(offset / clusterBytes(), clusterAfter(offset + length));
    }

    @Override
    public void discardKept(long offset, long length) throws BlockException {
        long first = clusterAfter(offset);
        long after = offset + length == size() ? discarded.size() : (offset + length) / clusterBytes();
        if (first < after && !keepsAll) {
            long _ = discarded.set(first, after);
            long start = first * clusterBytes();
            before.discard(start, Math.min(size(), after * clusterBytes()) - start);
        }
    }

    @Override
    public void close() throws BlockException {
        copies.awaitLate();
    }

    private long clusterAfter(long end) {
        return Math.ceilDiv(end, (long) clusterBytes());
    }

    /// Skips discarded clusters, which may already hold newer data.
    private void copyWanted(long start, long end) throws BlockException {
        for (long at = start; at < end; ) {
            long stop = Math.min(end, at + STEP_BYTES);
            long cluster = at / clusterBytes();
            boolean wanted = !discarded.get(cluster);
            while (++cluster * clusterBytes() < stop) {
                if (discarded.get(cluster) == wanted) {
                    stop = cluster * clusterBytes();
                }
            }
            if (wanted) {
                copy(at, stop - at);
            }
            at = stop;
        }
    }

    private void copy(long offset, long length) throws BlockException {
        if (before.preserved(offset, length)) {
            return;
        }
        if (timeout.isZero()) {
            before.preserve(offset, length);
        } else {
            copies.run(timeout, () -> before.preserve(offset, length));
        }
    }

    private void preserve(long offset, long length) throws BlockException {
        if (broken != null) {
            return;
        }
        try {
            copyWanted(offset, offset + length);
        } catch (BlockException e) {
            if (e.kind() == Kind.TIMEOUT) {
                onStall.accept(e);
            }
            if (onError == OnCbwError.BREAK_SNAPSHOT) {
                String reason = "%s: the snapshot is lost because old data could not be preserved: %s"
                        .formatted(description(), e.getMessage());
                BlockException lost = new BlockException(Kind.DENIED, reason, e);
                beforeLoss.run();
                broken = lost;
                onStall.accept(lost);
                return;
            }
            String reason = "%s: write of %d bytes at 0x%x rejected because the old data cannot be preserved: %s"
                    .formatted(description(), length, offset, e.getMessage());
            throw new BlockException(e.kind(), reason, e);
        }
    }
}
