package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Names;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.ZoneId;
import java.util.Map;
import java.util.Objects;

/// Recurring work on a target. A target has at most one schedule of each kind.
///
/// Runs are due at the multiples of the interval since the epoch, so they do not drift. The first is due at once.
///
/// @param kind selects the [Scheduler.Job], such as `snapshot` or `backup`
/// @param settings what only that job reads. They are shown to users, and must not contain secrets
///
/// @hidden
public record Schedule(String kind, Target target, long intervalSeconds, Keep keep, Map<String, String> settings) {
    private static final Duration INTERVAL_MAX = Duration.ofDays(366);

    /// The retention, with the meaning of the options of `backup prune`.
    ///
    /// @param zone the ID of the time zone of days, weeks and months, which is the same on whichever host runs
    public record Keep(int last, int daily, int weekly, int monthly, String zone) {
        public Keep {
            if (last < 0 || daily < 0 || weekly < 0 || monthly < 0) {
                throw new IllegalArgumentException("a --keep option must not be negative");
            }
            try {
                ZoneId _ = ZoneId.of(zone);
            } catch (DateTimeException e) {
                throw new IllegalArgumentException("%s is not a time zone".formatted(Names.quote(zone)), e);
            }
        }

        /// Whether there is no rule.
        public boolean isEmpty() {
            return last == 0 && daily == 0 && weekly == 0 && monthly == 0;
        }
    }

    public Schedule {
        Names.checkLabel("kind of schedule", kind);
        Objects.requireNonNull(target);
        Objects.requireNonNull(keep);
        if (intervalSeconds < 1 || intervalSeconds > INTERVAL_MAX.toSeconds()) {
            throw new IllegalArgumentException("the interval must be between 1 second and 366 days");
        }
        settings = Map.copyOf(settings);
    }
}
