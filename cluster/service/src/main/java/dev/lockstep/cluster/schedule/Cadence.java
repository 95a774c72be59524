package dev.lockstep.cluster.schedule;

import java.time.Instant;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// The times at which the runs of a schedule are due, in milliseconds since the epoch.
///
/// Without a time of day, they are the multiples of the interval. With one, they follow the local clock: a time that
/// a change of that clock skips is due that much later, and one that it repeats is due only once.
///
/// @param at the local time of one of the runs; null if there is none
record Cadence(long intervalMs, @Nullable LocalTime at, ZoneId zone) {
    private static final long HOUR_MS = 3_600_000;
    private static final long DAY_MS = 24 * HOUR_MS;

    /// Whether runs at this interval keep their time of day.
    static boolean fitsDays(long intervalMs) {
        return intervalMs % DAY_MS == 0 || DAY_MS % intervalMs == 0;
    }

    /// Parses `HH:MM`; empty if the text is anything else.
    static Optional<LocalTime> parse(String text) {
        return Optional.of(text)
                .filter(it -> it.matches("([01]?[0-9]|2[0-3]):[0-5][0-9]"))
                .map(it -> LocalTime.parse(it.indexOf(':') == 1 ? "0" + it : it));
    }

    /// Returns the first time that is later than the given one.
    long nextMs(long afterMs) {
        if (at == null) {
            return (afterMs / intervalMs + 1) * intervalMs;
        }
        long localMs = afterMs
                + 1000L
                        * zone.getRules()
                                .getOffset(Instant.ofEpochMilli(afterMs))
                                .getTotalSeconds();
        long elapsedMs = Math.floorMod(localMs - 1000L * at.toSecondOfDay(), intervalMs);
        if (intervalMs <= HOUR_MS) {
            // Frequent runs continue through a repeated hour.
            return afterMs - elapsedMs + intervalMs;
        }
        for (long slotMs = localMs - elapsedMs; ; slotMs += intervalMs) {
            long dueMs = LocalDateTime.ofInstant(Instant.ofEpochMilli(slotMs), ZoneOffset.UTC)
                    .atZone(zone)
                    .toInstant()
                    .toEpochMilli();
            if (dueMs > afterMs) {
                return dueMs;
            }
        }
    }
}
