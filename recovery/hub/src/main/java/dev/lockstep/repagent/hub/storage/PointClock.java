package dev.lockstep.repagent.hub.storage;

import java.util.List;
import org.jspecify.annotations.Nullable;

/// Chooses the times of a machine's recovery points. While the clocks of the source and the hub agree, a point has
/// the source's time. Otherwise the hub's monotonic clock shows which of them has jumped, and the other is used.
/// All values are milliseconds. One thread at a time may use it.
final class PointClock {
    private static final long TOLERANCE_MILLIS = 2000;
    private static final long SECOND = 1000;
    private static final long JITTER_MILLIS = 250;

    /// The time of the previous point, or 0.
    private long previous;

    /// The wall clock minus the monotonic clock when both hosts last agreed, or else at the first point.
    private @Nullable Long offset;

    /// The monotonic time until which a point can share the second of the last stored one.
    private long sharedUntil = Long.MIN_VALUE;

    /// @param newest the time of the newest stored point, or 0
    PointClock(long newest) {
        previous = newest;
    }

    static boolean agree(long one, long other) {
        return Math.abs(one - other) <= TOLERANCE_MILLIS;
    }

    /// Returns the time of a point from the readings of the three clocks when it was taken.
    ///
    /// @param isEstimate whether the point may have been taken before `monotonic` and `hub`
    long time(long monotonic, long hub, long source, boolean isEstimate) {
        if (agree(hub, source) || (isEstimate && previous <= source && source < hub)) {
            previous = source;
        } else if (offset != null) {
            long expected = monotonic + offset;
            previous = Math.abs(source - expected) < Math.abs(hub - expected) ? source : hub;
        } else {
            // After a restart, the earliest reading that follows the stored points is the most plausible.
            long earlier = Math.min(hub, source);
            previous = previous == 0 ? hub : earlier >= previous ? earlier : Math.max(hub, source);
        }
        if (offset == null || agree(hub, source)) {
            offset = previous - monotonic;
        }
        return previous;
    }

    /// Returns the time to store, which no other point has. Its lowest bit fixes how it is [#listed], so that
    /// adding or deleting other points cannot change that.
    ///
    /// @param used the times of the stored points, oldest first
    long unique(long monotonic, long time, List<Long> used) {
        long last = used.isEmpty() ? 0 : used.getLast();
        // A change from one clock to the other must not reverse the order.
        for (long free = agree(time, last) ? Math.max(time, last) : time; ; free++) {
            long second = free / SECOND;
            boolean isShared = monotonic < sharedUntil && listed(last) == second * SECOND;
            boolean isRepeated = !isShared && used.stream().anyMatch(other -> other / SECOND == second);
            // As a selector, a time without milliseconds stands for the whole second.
            if (isRepeated == (free % 2 != 0) && free % SECOND != 0 && !used.contains(free)) {
                sharedUntil = isShared ? sharedUntil : monotonic + SECOND - free % SECOND + JITTER_MILLIS;
                return free;
            }
        }
    }

    /// Returns the time to list for a stored one: the whole second, unless a clock jump has repeated that second.
    static long listed(long stored) {
        return stored % 2 == 0 ? stored / SECOND * SECOND : stored;
    }
}
