package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BeforeImageLog;
import dev.lockstep.block.overlay.BeforeImages;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.DurableStore;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The two buffers of one checkpoint. The hidden disk holds the before-images of the primary's writes
/// since the checkpoint. The active disk, above it, holds the writes of the secondary's guest.
final class Layers {
    /// The cluster size of the active disk, as in QEMU. A multiple of the hidden disk's block size.
    static final int CLUSTER_BYTES = 64 << 10;

    /// The longest range of zeroes that is committed in one step.
    private static final long ZERO_STEP_BYTES = 256L << 20;

    private static final long RANGE_BYTES_MAX = 1L << 30;
    private static final String ACTIVE = "active buffer";
    private static final Logger LOG = LoggerFactory.getLogger(Layers.class);

    private final Gate disk;
    private final BeforeImages hidden;
    private final BufferOverlay active;
    private final ByteBudget budget;
    private final boolean durable;

    private Layers(Gate disk, BeforeImages hidden, BufferOverlay active, ByteBudget budget, boolean durable) {
        this.disk = disk;
        this.hidden = hidden;
        this.active = active;
        this.budget = budget;
        this.durable = durable;
    }

    /// Creates empty volatile buffers.
    static Layers create(Gate disk, BufferStore stores, ByteBudget budget) throws BlockException {
        BeforeImages hidden = BeforeImageLog.createVolatile(disk, stores, budget);
        try {
            BufferOverlay active = new BufferOverlay(
                    ACTIVE, new Gate(hidden), stores.create("active", disk.size()), CLUSTER_BYTES, budget);
            return new Layers(disk, hidden, active, budget, false);
        } catch (BlockException e) {
            release(hidden);
            throw e;
        }
    }

    /// Assembles durable buffers from their stores.
    static Layers over(Gate disk, BeforeImages hidden, DurableStore activeStore, ByteBudget budget) {
        BufferOverlay active = BufferOverlay.open(ACTIVE, new Gate(hidden), activeStore, budget);
        return new Layers(disk, hidden, active, budget, true);
    }

    Gate disk() {
        return disk;
    }

    /// Returns whether the buffers survive a restart and a power failure.
    boolean isDurable() {
        return durable;
    }

    /// Flushes durable buffers, including the record of what was dropped from them.
    void flush() throws BlockException {
        active.flush();
        hidden.flush();
    }

    /// Returns the device that the primary writes to.
    BlockDevice target(DeferredWrites deferred) {
        return new BackpressureFilter(new SavingFilter(disk, hidden, deferred), budget);
    }

    /// Returns the active disk, which the secondary's guest reads and writes.
    BlockDevice guest() {
        return active;
    }

    /// Returns the hidden disk, which shows the checkpoint.
    BlockDevice hidden() {
        return hidden;
    }

    /// Returns the bytes that count against the buffer limit.
    long usedBytes() {
        return active.heldBytes() + hidden.usedBytes();
    }

    long activeBytes() {
        return active.heldBytes();
    }

    long hiddenBytes() {
        return hidden.heldBytes();
    }

    /// Returns whether either buffer holds any part of a range.
    boolean holdsAny(long offset, long length) {
        return startsBefore(active.nextHeld(offset), offset + length)
                || startsBefore(hidden.nextHeld(offset), offset + length);
    }

    /// Returns the first range at or after `offset` that the buffers hold between them; null if there is
    /// none. It ends at or before the last cluster boundary within `limit` bytes of its start.
    ///
    /// @param limit at least [#CLUSTER_BYTES]
    @Nullable
    Extent nextHeld(long offset, long limit) {
        Extent written = active.nextHeld(offset);
        Extent first = earlier(written, hidden.nextHeld(offset));
        if (first == null) {
            return null;
        }
        long stop = (first.offset() + limit) & -CLUSTER_BYTES;
        long end = first.end();
        while (end < stop) {
            if (written != null && written.end() <= end) {
                written = active.nextHeld(end);
            }
            Extent next = earlier(written, hidden.nextHeld(end));
            if (next == null || next.offset() > end) {
                break;
            }
            end = next.end();
        }
        return Extent.of(first.offset(), Math.min(end, stop) - first.offset(), Extent.Kind.DATA);
    }

    /// Returns the next range to commit: like [#nextHeld], but longer within a run of saved zeroes.
    @Nullable
    Extent nextCommitStep(long offset, long limit) {
        Extent step = nextHeld(offset, limit);
        Extent saved = step == null ? null : hidden.nextHeld(step.offset());
        if (step == null || saved == null || saved.kind() != Extent.Kind.HOLE || saved.offset() > step.offset()) {
            return step;
        }
        return nextHeld(offset, Math.clamp(saved.length(), limit, ZERO_STEP_BYTES));
    }

    boolean isEmpty() {
        return activeBytes() == 0 && hiddenBytes() == 0;
    }

    /// Receives ranges of the disk.
    interface Ranges {
        /// Receives one range.
        void accept(long offset, long length) throws BlockException;
    }

    /// Passes every range that the buffers hold to `ranges`.
    void forEachHeld(Ranges ranges) throws BlockException {
        for (Extent held = nextHeld(0, RANGE_BYTES_MAX); held != null; held = nextHeld(held.end(), RANGE_BYTES_MAX)) {
            ranges.accept(held.offset(), held.length());
        }
    }

    /// Reads what the guest sees.
    void readMerged(long offset, ByteBuffer target) throws BlockException {
        active.read(offset, target);
    }

    /// Returns the extents of what the guest sees.
    List<Extent> extents(long offset, long length) throws BlockException {
        return active.extents(offset, length);
    }

    /// Removes the blocks and clusters that lie wholly in a range, so that the disk shows there.
    ///
    /// The hidden disk drops first, and a flush stores it first. A before-image can therefore never
    /// show where the active disk has dropped newer data, not even after a power failure.
    void drop(long offset, long length) {
        hidden.drop(offset, length);
        active.drop(offset, length);
    }

    /// Frees volatile buffers. No request may be in flight.
    void close() {
        release(active);
        release(hidden);
    }

    private static boolean startsBefore(@Nullable Extent extent, long end) {
        return extent != null && extent.offset() < end;
    }

    private static @Nullable Extent earlier(@Nullable Extent one, @Nullable Extent other) {
        if (one == null || other == null) {
            return one == null ? other : one;
        }
        return one.offset() <= other.offset() ? one : other;
    }

    private static void release(BlockDevice device) {
        try {
            device.close();
        } catch (BlockException e) {
            LOG.warn("cannot release a checkpoint buffer: {}", e.getMessage());
        }
    }
}
