package dev.lockstep.cluster.plan;

import dev.lockstep.cluster.pool.RepairRecord;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.scrub.ScrubRecord;
import dev.lockstep.scrub.ScrubSchedule;
import dev.lockstep.scrub.ScrubSettings;
import java.time.Duration;

/// Decides when a volume is scrubbed ahead of its schedule. Times are in milliseconds since the epoch.
public final class ScrubPriority {
    /// The longest interval for a volume whose replicas differ. A write may settle that.
    private static final Duration RECHECK_INTERVAL = Duration.ofHours(1);

    private ScrubPriority() {}

    /// Returns when a volume's scrub is due: by the schedule, or earlier if its replicas differ.
    public static long dueMs(ScrubSettings settings, ScrubRecord record, long seenMs, long nowMs) {
        long scheduledMs = ScrubSchedule.dueMs(settings, record, seenMs, nowMs);
        return record.completedMs() > 0 && record.differingBytes() > 0
                ? Math.min(scheduledMs, record.completedMs() + RECHECK_INTERVAL.toMillis())
                : scheduledMs;
    }

    /// Whether a volume is compared at once, even if scrubbing is off, because its status may be wrong: a member has
    /// returned that may decide a known difference, or the computation of checksums has met a new one. That counts
    /// only while all members are in sync, so that a rolling upgrade raises no needless warning.
    ///
    /// @param hasNewVoter whether a member in sync has missed a part of the last comparison, or has been away since
    /// @param undecidedBytes what the computation of checksums has left different
    public static boolean isUrgent(
            ScrubRecord record, Membership membership, boolean hasNewVoter, long undecidedBytes) {
        return record.differingBytes() > 0
                ? hasNewVoter
                : undecidedBytes > 0
                        && membership.inSync().size() == membership.members().size();
    }

    /// Whether a failing drive has damaged blocks since a volume's last scrub, so that its replica probably has more.
    public static boolean isEndangered(ScrubRecord record, RepairRecord drive, long nowMs) {
        return drive.isFailing() && record.completedMs() < drive.lastMs() && drive.lastMs() <= nowMs;
    }
}
