package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.TrackingFilter;
import org.jspecify.annotations.Nullable;

/// Marks each change of a secondary's disk in its write-intent bitmap first, once the volume has members.
final class MarkingFilter extends TrackingFilter {
    private final OutOfSyncTracker outOfSync;
    private final Locking locking;

    MarkingFilter(BlockDevice target, OutOfSyncTracker outOfSync) {
        super(target);
        this.outOfSync = outOfSync;
        locking = new Locking(outOfSync.ranges, /* isExclusive= */ true);
    }

    private boolean marks() {
        return outOfSync.tracking().rules().marksOnSecondary();
    }

    @Override
    protected @Nullable Locking locking() {
        return marks() ? locking : null;
    }

    @Override
    protected boolean admit(long offset, long length, boolean mayBlock) throws BlockException {
        if (!marks()) {
            return true;
        }
        if (!mayBlock) {
            return outOfSync.beginNow(offset, length);
        }
        outOfSync.begin(offset, length);
        return true;
    }
}
