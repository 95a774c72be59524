package dev.lockstep.cluster.schedule;

import com.fasterxml.jackson.annotation.JsonInclude;
import dev.lockstep.cluster.advice.Note;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// A schedule and its runs. `RecordJson.tree` gives its JSON form.
///
/// @param runs one for each volume or guest that it covers
/// @param notes what needs attention, one message each
/// @param warning only in the reply that sets a schedule, if it may prune what an earlier one would have kept
public record ScheduleStatus(
        Schedule schedule,
        List<Runs> runs,
        List<Note> notes,
        @JsonInclude(JsonInclude.Include.NON_NULL) @Nullable String warning) {
    /// The runs on one volume or guest. Times are in the format of RFC 3339, and null for never.
    ///
    /// @param runningOn the host of the run that is under way; null if there is none
    /// @param lastSuccess when the last successful run began. If its backup is missing or damaged, the time of the
    ///     newest good one
    /// @param successAgeSeconds the time since then
    /// @param lastError the cause of the last failure, even if a run has succeeded since
    /// @param failures the failed runs since the last success
    /// @param requested whether a run that was requested out of turn has yet to end
    /// @param overdue whether two intervals have passed without a success
    /// @param verification null unless the runs are backups
    public record Runs(
            Target subject,
            @Nullable String runningOn,
            @Nullable String lastSuccess,
            @Nullable Long successAgeSeconds,
            @Nullable String lastErrorTime,
            @Nullable String lastError,
            int failures,
            String next,
            boolean requested,
            boolean overdue,
            @Nullable Verification verification) {}

    /// The checks of the backups of one volume or guest.
    ///
    /// @param backupTime the time of the newest backup that has passed a verification; null if there is none
    /// @param ageSeconds the age of that backup
    /// @param pending whether a verification is requested or under way
    /// @param failed whether there is an `error`
    /// @param error which backup is damaged or missing, or why the last verification did not complete
    /// @param damagedBackups the IDs of the backups that are known to be damaged
    public record Verification(
            @Nullable String backupTime,
            @Nullable Long ageSeconds,
            boolean pending,
            boolean failed,
            @Nullable String error,
            List<Integer> damagedBackups) {}
}
