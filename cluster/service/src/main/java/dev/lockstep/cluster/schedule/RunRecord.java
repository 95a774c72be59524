package dev.lockstep.cluster.schedule;

import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// The runs of one kind on one volume or guest. Times are in milliseconds since the epoch, and 0 for never.
///
/// @param subjectId the volume's ID or the guest's UUID. The record does not apply to another with the same name
/// @param firstMs when the first run became due or began
/// @param claim the run that is under way or was interrupted; null if there is none
/// @param successMs when the last successful run began
/// @param errorMs when the last failed run ended
/// @param error the cause of that failure; null if there has been none
/// @param failures the failed runs since the last success
/// @param requests how many runs have been requested out of turn and have not ended
/// @param attemptMs when the first of the runs since the last success began
/// @param endMs when the last run ended
/// @param health of backups; for snapshots, only its warning is used. Hosts of format 2 store none
record RunRecord(
        String subjectId,
        long firstMs,
        @Nullable Claim claim,
        long successMs,
        long errorMs,
        @Nullable String error,
        int failures,
        int requests,
        long attemptMs,
        long endMs,
        @Nullable BackupHealth health) {
    private static final long RETRY_MIN_MS = 2000;
    private static final long RETRY_MAX_MS = 3_600_000;
    private static final int DOUBLINGS_MAX = 20;
    private static final int ERROR_CHARS_MAX = 1000;

    /// How far another host's clock may be ahead before a stored time counts as wrong.
    static final long SKEW_MS = 600_000;

    private static final long OVERDUE_GRACE_MS = 60_000;

    /// @param token random; it distinguishes the runs of a host
    /// @param requests the requests that it serves, which were made before it began
    record Claim(String host, String token, long startMs, int requests) {
        Claim {
            Objects.requireNonNull(host);
            Objects.requireNonNull(token);
        }
    }

    RunRecord {
        Objects.requireNonNull(subjectId);
    }

    static RunRecord never(String subjectId) {
        return new RunRecord(subjectId, 0, null, 0, 0, null, 0, 0, 0, 0, null);
    }

    /// Returns when the next run is due. Failed runs are repeated with a growing delay.
    long dueMs(Cadence cadence, long nowMs) {
        // A time in the future comes from a wrong clock, and must not suspend the schedule.
        if (requests > 0 || Math.max(successMs, failures > 0 ? errorMs : 0) > nowMs + SKEW_MS) {
            return nowMs;
        }
        if (failures > 0) {
            long backoff = RETRY_MIN_MS << Math.min(failures - 1, DOUBLINGS_MAX);
            return errorMs + Math.min(backoff, Math.min(cadence.intervalMs(), RETRY_MAX_MS));
        }
        return successMs == 0 ? nowMs : cadence.nextMs(successMs);
    }

    /// Whether two intervals have passed without a success.
    boolean isOverdue(long intervalMs, long nowMs) {
        return isOverdue(successMs > 0 ? successMs : firstMs, intervalMs, nowMs);
    }

    static boolean isOverdue(long since, long intervalMs, long nowMs) {
        return since > 0 && nowMs - since > intervalMs + Math.max(intervalMs, OVERDUE_GRACE_MS);
    }

    RunRecord claimed(Claim next) {
        return new RunRecord(
                subjectId,
                firstMs == 0 ? next.startMs() : firstMs,
                next,
                successMs,
                errorMs,
                error,
                failures,
                requests,
                attemptMs > successMs && (claim != null || failures > 0) ? attemptMs : next.startMs(),
                endMs,
                health);
    }

    BackupHealth backups() {
        return Objects.requireNonNullElse(health, BackupHealth.UNKNOWN);
    }

    /// Returns `successMs`, or the time of the newest good backup if the last one is missing or damaged.
    long goodMs() {
        return backups().isImpaired() ? backups().goodMs() : successMs;
    }

    RunRecord withHealth(BackupHealth next) {
        return new RunRecord(
                subjectId, firstMs, claim, successMs, errorMs, error, failures, requests, attemptMs, endMs, next);
    }

    RunRecord dueSince(long nowMs) {
        return new RunRecord(
                subjectId, nowMs, claim, successMs, errorMs, error, failures, requests, attemptMs, endMs, health);
    }

    RunRecord requested() {
        return new RunRecord(
                subjectId, firstMs, claim, successMs, errorMs, error, failures, requests + 1, attemptMs, endMs, health);
    }

    private int laterRequests() {
        return claim == null ? requests : requests - claim.requests();
    }

    RunRecord succeeded(long startMs, long nowMs) {
        return new RunRecord(subjectId, firstMs, null, startMs, errorMs, error, 0, laterRequests(), 0, nowMs, health);
    }

    RunRecord failed(long nowMs, String cause) {
        String shown = cause.substring(0, Math.min(cause.length(), ERROR_CHARS_MAX));
        return new RunRecord(
                subjectId,
                firstMs,
                null,
                successMs,
                nowMs,
                shown,
                failures + 1,
                laterRequests(),
                attemptMs,
                nowMs,
                health);
    }
}
