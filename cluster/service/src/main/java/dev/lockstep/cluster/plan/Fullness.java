package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.pool.Pool;

/// How full a drive is, in ascending order.
public enum Fullness {
    ROOMY,
    /// Over 80 % is used, so rebalancing relieves the drive.
    FILLING,
    /// Under 5 % is free, so the status warns, and its host relieves the drive.
    NEARLY_FULL,
    /// It takes no new replica, and writes fail or soon will.
    EXHAUSTED;

    /// Classifies a drive. One whose size is unknown is roomy.
    public static Fullness of(Pool.Space space) {
        if (space.totalBytes() == 0) {
            return ROOMY;
        }
        if (space.copyBytes() == 0) {
            return EXHAUSTED;
        }
        if (space.freeBytes() < space.totalBytes() / 20) {
            return NEARLY_FULL;
        }
        return space.freeBytes() < space.totalBytes() / 5 ? FILLING : ROOMY;
    }

    /// Whether the drive needs space soon.
    public boolean isUrgent() {
        return compareTo(NEARLY_FULL) >= 0;
    }
}
