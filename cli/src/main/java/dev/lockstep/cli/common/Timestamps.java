package dev.lockstep.cli.common;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.format.DateTimeFormatter;
import java.util.Locale;

/// Formats the timestamps of log lines and events.
public final class Timestamps {
    private static final DateTimeFormatter ISO_MILLIS =
            DateTimeFormatter.ofPattern("uuuu-MM-dd'T'HH:mm:ss.SSSXXX", Locale.ROOT);

    private Timestamps() {}

    /// Returns an age in one unit, such as `3 days` or `20 min`.
    public static String age(Duration age) {
        return age.toDays() > 1
                ? age.toDays() + " days"
                : age.toHours() > 1
                        ? age.toHours() + " h"
                        : age.toMinutes() > 1 ? age.toMinutes() + " min" : age.toSeconds() + " s";
    }

    /// Returns ISO 8601 local time with milliseconds and offset: `2026-03-01T12:30:01.250+01:00`.
    public static String format(Instant time) {
        return ISO_MILLIS.format(time.atZone(ZoneId.systemDefault()));
    }
}
