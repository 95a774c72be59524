package dev.lockstep.repagent.hub.storage;

import java.util.ArrayList;
import java.util.List;

/// Consecutive recovery points that have the same volumes, and between which no clock has jumped. `machine.json`
/// lists a machine's epochs, oldest first.
///
/// @param segment the number of its first segment; 0 for the points of a release that stored no epochs
/// @param sizes the bytes of each volume that the machine had by then, by volume number, or [#ABSENT]
/// @param shiftMillis what to add to a point's time to get its [steady time][PointCatalog#steadyTime]
public record Epoch(long segment, List<Long> sizes, long shiftMillis) {
    static final long ABSENT = -1;

    /// Returns the epoch of a segment.
    public static Epoch of(List<Epoch> epochs, long segment) {
        return epochs.reversed().stream()
                .filter(epoch -> epoch.segment <= segment)
                .findFirst()
                .orElseGet(epochs::getFirst);
    }

    /// Returns the epochs that also describe a new point, whose own description is this one. An epoch whose first
    /// point was lost in a crash is dropped.
    ///
    /// @param oldest the number of the journal's oldest segment
    List<Epoch> addTo(List<Epoch> epochs, long oldest) {
        List<Epoch> all = new ArrayList<>(epochs);
        all.removeIf(epoch -> epoch.segment >= segment);
        if (all.isEmpty() || !continues(all.getLast())) {
            all.add(this);
            all.subList(0, all.indexOf(of(all, oldest))).clear();
        }
        return List.copyOf(all);
    }

    private boolean continues(Epoch last) {
        return last.segment > 0 && last.sizes.equals(sizes) && PointClock.agree(last.shiftMillis, shiftMillis);
    }
}
