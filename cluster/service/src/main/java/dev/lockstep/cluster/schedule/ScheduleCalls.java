package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The commands that all kinds of schedules share. Each kind has its own command to set one.
public final class ScheduleCalls {
    public record Listing(
            @Argument("`snapshot` or `backup`.") String kind) {}

    public record Selection(
            @Argument("`snapshot` or `backup`.") String kind,

            @Argument("The volume. Without it and `guest`, all volumes and guests are meant.") @Nullable
            String volume,

            @Argument("The guest.") @Nullable String guest) {
        public Run run(boolean full) {
            return new Run(kind, volume, guest, full);
        }
    }

    public record Run(
            @Argument("`snapshot`, `backup`, or `verification` to verify backups.")
            String kind,

            @Argument("The volume. Without it and `guest`, all volumes and guests are meant.") @Nullable
            String volume,

            @Argument("The guest.") @Nullable String guest,

            @Argument(value = "Take full backups.", otherwise = "false")
            boolean full) {}

    public record SetSnapshots(
            @Argument("The target, the interval and the retention.")
            ScheduleRequest schedule,

            @Argument(value = "Freeze the file systems of guests.", otherwise = "false")
            boolean quiesce) {}

    public static final Call<Listing, ScheduleStatus[]> LIST = Call.command(
            "schedule-list", "Returns the schedules of a kind, and their runs.", Listing.class, ScheduleStatus[].class);

    public static final Call<Run, Target[]> RUN = Call.command(
            "schedule-run",
            "Makes scheduled runs due now, and returns their volumes and guests.",
            Run.class,
            Target[].class);

    public static final Call<Selection, Nothing> REMOVE = Call.command(
            "schedule-remove", "Removes a schedule, and keeps what it has made.", Selection.class, Nothing.class);

    public record Defer(
            @Argument("The new volumes.") List<String> volumes,
            @Argument("Whether that has no time limit.") boolean lasting) {}

    public static final Call<Defer, Nothing> DEFER = Call.command(
            "x-host-schedule-defer",
            "Keeps the schedules for all away from volumes until they have joined a guest.",
            Defer.class,
            Nothing.class);

    public static final Call<SetSnapshots, ScheduleStatus> SET_SNAPSHOTS = Call.command(
            "snapshot-schedule",
            "Sets the snapshot schedule of a target, and returns its status.",
            SetSnapshots.class,
            ScheduleStatus.class);

    private ScheduleCalls() {}
}
