package dev.lockstep.scrub;

import java.time.Duration;
import java.util.Collections;
import java.util.List;

/// Decides when a volume is scrubbed, and how fast. Times are in milliseconds since the epoch.
public final class ScrubSchedule {
    /// The longest wait for the first scrub. An empty volume thus causes no write to etcd right after its creation.
    private static final Duration FIRST_DELAY = Duration.ofMinutes(10);

    /// Limits the number of small volumes that a host scrubs in a second.
    private static final Duration PAUSE_MIN = Duration.ofMillis(100);

    private static final Duration OVERDUE_MARGIN = Duration.ofDays(1);

    private ScrubSchedule() {}

    /// Returns when a volume's scrub is due. A host works on the volume that has been due the longest, so no volume
    /// starves.
    ///
    /// @param seenMs since when the host has known the volume
    public static long dueMs(ScrubSettings settings, ScrubRecord record, long seenMs, long nowMs) {
        long intervalMs = Duration.ofSeconds(settings.intervalSeconds()).toMillis();
        long dueMs;
        if (record.completedMs() == 0) {
            dueMs = seenMs + Math.min(intervalMs, FIRST_DELAY.toMillis());
        } else if (record.completedMs() > nowMs + intervalMs) {
            // The record is from a host whose clock was wrong.
            dueMs = nowMs;
        } else {
            dueMs = record.completedMs() + intervalMs;
        }
        return record.current().endBytes() > 0 ? Math.min(dueMs, nowMs) : dueMs;
    }

    /// Returns the pause after a step. It keeps the rate, and leaves slow disks alone for half of the time.
    public static Duration pause(ScrubSettings settings, long dataBytes, Duration took) {
        Duration allowed = Duration.ofSeconds(dataBytes).dividedBy(settings.bytesPerSecond());
        return Collections.max(List.of(allowed.minus(took), took, PAUSE_MIN));
    }

    /// Whether a volume has missed a whole interval, and a day more.
    public static boolean isOverdue(ScrubSettings settings, long completedMs, long nowMs) {
        Duration limit = Duration.ofSeconds(2 * settings.intervalSeconds()).plus(OVERDUE_MARGIN);
        return settings.isEnabled() && completedMs > 0 && nowMs - completedMs > limit.toMillis();
    }
}
