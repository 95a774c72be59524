package dev.lockstep.block.job;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.WriteTracker;
import java.nio.ByteBuffer;
import java.util.Set;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// Notes what a guest writes to a disk that is being mirrored, or writes it to the mirror too.
///
/// A write is noted once it is done, before it is answered: whoever takes the note then reads what
/// was written. A write that goes to the mirror too does so in one order with others of its range;
/// where a copy of the same place is under way it is only noted, since the copy may have read what
/// was there before.
final class MirrorFilter extends FilterDevice implements WriteTracker {
    private final DirtyClusters dirty;
    private final RangeLock ranges = new RangeLock();

    /// Where writes go too; null while they are only noted.
    private volatile @Nullable Gate mirror;

    /// Whether none is to be written to ever again.
    private volatile boolean over;

    /// What is copied whole, also if only a part of it was written.
    private volatile long unit = 1;

    /// Whether the mirror must not get a part of a unit: the rest would hide what it is to show
    /// from below.
    private volatile boolean wholeUnits;

    private final ClusterBitmap nothing;

    private volatile @Nullable BlockException failure;

    /// What is being copied; null for everything.
    private volatile @Nullable ClusterBitmap copied;

    /// Up to where that is done. Set before [#copied] changes.
    private volatile LongSupplier copiedBytes = () -> 0;

    /// Whether the mirror has refused a write that must not wait.
    private volatile boolean mirrorWaits;

    MirrorFilter(Gate source, int granularity) {
        super(source);
        dirty = new DirtyClusters(source.size(), granularity);
        nothing = dirty.take();
    }

    @Override
    public boolean isTracking() {
        return !over;
    }

    /// What was written since a copy last took note.
    DirtyClusters dirty() {
        return dirty;
    }

    /// How much was written that no copy has taken note of; 0 during the first, which copies all.
    long laterBytes() {
        return copied == null ? 0 : dirty.bytes();
    }

    /// Whether the mirror has all that was written, and gets what is.
    boolean isSynced() {
        return mirror != null && nothing.equals(copied) && dirty.bytes() == 0;
    }

    /// Whether writes go to a mirror too.
    boolean writesThrough() {
        return mirror != null;
    }

    /// Has writes go to a mirror too, unless [#stopWriting] comes before or meanwhile. None is in
    /// flight.
    ///
    /// @param shallow whether the mirror gets something below it in the end
    void writeTo(Gate target, boolean shallow) {
        unit = JobFilter.unit(target);
        wholeUnits = shallow;
        mirror = target;
        if (over) {
            mirror = null;
        }
    }

    /// Returns when no write goes to a mirror any more.
    void stopWriting() {
        over = true;
        mirror = null;
        ranges.exclusive(0, size()).close();
    }

    /// Why a write did not reach the mirror since this was last asked, or null.
    @Nullable
    BlockException takeFailure() {
        BlockException cause = failure;
        failure = null;
        return cause;
    }

    /// Begins a copy of what was written since the last.
    ClusterBitmap beginCopy() {
        // Writes in flight that looked at the old set hold their ranges.
        ClusterBitmap next = dirty.take();
        copiedBytes = () -> 0;
        copied = next;
        ranges.exclusive(0, size()).close();
        return next;
    }

    /// Learns how far the copy is that was begun last: what is written where that has been goes to
    /// the mirror again.
    void follow(DeviceCopy copy) {
        copiedBytes = copy::doneBytes;
    }

    /// The disk as copies read it: what was noted of a place before they read it is done with.
    BlockDevice read(Gate disk) {
        return new FilterDevice(disk) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                dirty.remove(offset, target.remaining());
                super.read(offset, target);
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) throws BlockException {
                dirty.remove(offset, target.remaining());
                return super.readNow(offset, target);
            }
        };
    }

    /// Ends the copy that was begun last; the first is one of everything.
    void endCopy() {
        copied = nothing;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ByteBuffer again = source.duplicate();
        change(
                offset,
                source.remaining(),
                () -> super.write(offset, source, flags),
                target -> target.write(offset, again, flags));
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        ByteBuffer again = source.duplicate();
        int length = source.remaining();
        boolean mirrored = mirror != null;
        try (RangeLock.Hold hold = mirrored ? ranges.tryExclusive(offset, length) : null) {
            if ((mirrored && (hold == null || mirrorWaits)) || !super.writeNow(offset, source)) {
                return false;
            }
            Gate target = mirrored ? mirror : null;
            boolean required = target != null && !isOnlyNoted(offset, length);
            if (target != null
                    && required
                    && succeeds(to -> mirrorWaits = !to.writeNow(offset, again), target)
                    && !mirrorWaits) {
                return true;
            }
            dirty.add(offset, length);
            if (required && mirrorWaits) {
                // The caller repeats the write on the blocking path, which waits for the mirror.
                source.position(source.limit() - length);
                return false;
            }
            return true;
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(
                offset,
                length,
                () -> super.zero(offset, length, flags),
                target -> zero(target, offset, length, WriteFlag.without(flags, WriteFlag.FAST)));
    }

    private void zero(Gate target, long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (wholeUnits) {
            OwnZeroes.put(target, offset, length, flags);
        } else {
            target.zero(offset, length, flags);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        change(offset, length, () -> super.discard(offset, length), target -> dirty.add(offset, length));
    }

    /// What is done to the disk.
    private interface OnDisk {
        void run() throws BlockException;
    }

    /// What is done to the mirror.
    private interface OnMirror {
        void run(Gate target) throws BlockException;
    }

    private void change(long offset, long length, OnDisk onDisk, OnMirror onMirror) throws BlockException {
        boolean done = false;
        boolean mirrored = mirror != null;
        try (var _ = mirrored ? ranges.exclusive(offset, length) : null) {
            onDisk.run();
            Gate target = mirrored ? mirror : null;
            if (target != null && !isOnlyNoted(offset, length)) {
                done = succeeds(onMirror, target);
            }
        } finally {
            if (!done) {
                dirty.add(offset, length);
            }
        }
    }

    /// The guest's write has succeeded whatever becomes of the mirror.
    private boolean succeeds(OnMirror onMirror, Gate target) {
        try {
            onMirror.run(target);
            return true;
        } catch (BlockException e) {
            failure = e;
            return false;
        }
    }

    private boolean isOnlyNoted(long offset, long length) {
        long end = offset + length;
        boolean whole = offset % unit == 0 && (end % unit == 0 || end == size());
        return (wholeUnits && !whole) || isCopied(offset, length);
    }

    private boolean isCopied(long offset, long length) {
        ClusterBitmap clusters = copied;
        long end = Math.min(size(), Math.ceilDiv(offset + length, unit) * unit);
        return offset + length > copiedBytes.getAsLong()
                && (clusters == null
                        || !clusters.noneSet(
                                offset / unit * unit / dirty.unit(), Math.ceilDiv(end, (long) dirty.unit())));
    }
}
