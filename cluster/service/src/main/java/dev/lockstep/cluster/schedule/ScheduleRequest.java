package dev.lockstep.cluster.schedule;

import dev.lockstep.backup.Retention;
import dev.lockstep.control.command.Argument;
import java.util.HashMap;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The arguments that the commands for all kinds of schedules share.
public record ScheduleRequest(
        @Argument("The volume. Without it and `guest`, the schedule covers all guests and volumes.") @Nullable
        String volume,

        @Argument("The guest.") @Nullable String guest,
        @Argument("The seconds between two runs.") long interval,

        @Argument(value = "How many of the newest to keep.", otherwise = "0")
        long keepLast,

        @Argument(value = "For how many hours to keep the newest.", otherwise = "0")
        long keepHourly,

        @Argument(value = "For how many days to keep the newest.", otherwise = "0")
        long keepDaily,

        @Argument(value = "For how many weeks to keep the newest.", otherwise = "0")
        long keepWeekly,

        @Argument(value = "For how many months to keep the newest.", otherwise = "0")
        long keepMonthly,

        @Argument("The time zone of `at` and of days, weeks and months, such as `Europe/Berlin`.")
        String zone,

        @Argument("The time of day of a run, as `HH:MM`. The interval must be whole days, or divide a day.") @Nullable
        String at) {
    public Target target() {
        return Target.of(volume, guest);
    }

    /// Returns the schedule, and rejects invalid values with an [IllegalArgumentException].
    public Schedule toSchedule(String kind, Map<String, String> settings) {
        Retention retention = new Retention(
                count(keepLast), count(keepHourly), count(keepDaily), count(keepWeekly), count(keepMonthly));
        Map<String, String> all = new HashMap<>(settings);
        if (at != null) {
            all.put(
                    Schedule.AT,
                    Cadence.parse(at)
                            .orElseThrow(() -> new IllegalArgumentException(
                                    "--at takes a time of day from 00:00 to 23:59, such as 02:30"))
                            .toString());
        }
        Schedule schedule = new Schedule(kind, target(), interval, new Schedule.Keep(retention, zone), all);
        if (at != null && schedule.cadence().at() == null) {
            throw new IllegalArgumentException(
                    "with --at, --every must be whole days or divide a day, such as 7d or 6h");
        }
        return schedule;
    }

    private static int count(long value) {
        return Math.clamp(value, -1, Integer.MAX_VALUE);
    }
}
