package dev.lockstep.colo.tracking;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Mode;
import java.time.Duration;
import java.util.BitSet;
import java.util.Optional;
import java.util.function.Consumer;

/// The tracking of a volume with members, in which only the write-intent bitmap counts. Thread-safe.
///
/// Every member marks it before it writes to its disk, so two members differ only within the union of their marks.
/// Only [#sweep] clears marks.
final class MemberTracking implements Tracking {
    private static final Rules RULES = new Rules(true, false);

    private final OutOfSyncTracker core;

    /// The marked regions that were idle in the last sweep. Used only within [OutOfSyncTracker#clearMarks].
    private BitSet idleInLastSweep = new BitSet();

    MemberTracking(OutOfSyncTracker core) {
        this.core = core;
    }

    @Override
    public Rules rules() {
        return RULES;
    }

    @Override
    public long bytes() {
        return core.lastSyncedGeneration().isEmpty() ? core.diskBytes : Math.min(core.diskBytes, core.markedBytes());
    }

    @Override
    public boolean needsChecksums() {
        return true;
    }

    @Override
    public ClusterBitmap all() {
        return beginResync(Optional.of(new BitSet()));
    }

    /// Returns the clusters that either member has marked, or all clusters if the marks of one are unknown.
    @Override
    public ClusterBitmap beginResync(Optional<BitSet> peerRegions) {
        Optional<BitSet> ours = core.diverged().map(Diverged::regions);
        ClusterBitmap union = OutOfSyncTracker.emptySet(core.diskBytes);
        if (ours.isEmpty() || peerRegions.isEmpty()) {
            union.set(0, union.size());
        } else {
            ours.get().or(peerRegions.get());
            core.ranges(ours.get()).forEach(range -> OutOfSyncTracker.add(union, range.offset(), range.length()));
        }
        return union;
    }

    /// Members sweep twice in an interval.
    @Override
    public Duration clearPause(Duration clearInterval) {
        return clearInterval.dividedBy(2);
    }

    @Override
    public void clearIdleMarks(Flusher primary, Mode mode, Consumer<Event> post) {
        if (core.markedBytes() > 0) {
            post.accept(new Event.Marked());
        }
    }

    @Override
    public void sweep() throws BlockException {
        core.clearMarks(marks -> {
            BitSet idle = new BitSet();
            core.forEachUnused(core.marked(0, core.diskBytes), (from, to) -> {
                if (!OutOfSyncTracker.noneIn(core.differing, from, to)) {
                    return false;
                }
                BitSet unwritten = marks.idleRegions(from, to);
                BitSet twice = idleInLastSweep.get(from, to);
                twice.and(unwritten);
                unwritten.andNot(twice);
                OutOfSyncTracker.forEachRun(twice, (first, end) -> marks.clear(from + first, from + end));
                OutOfSyncTracker.forEachRun(unwritten, (first, end) -> idle.set(from + first, from + end));
                return true;
            });
            idleInLastSweep = idle;
        });
    }

    /// Counts every byte as out of sync: only a fixed primary, which has no members, exports its tracking.
    @Override
    public long nextMarked(long offset) {
        return offset;
    }

    @Override
    public long nextUnmarked(long offset) {
        return core.diskBytes;
    }
}
