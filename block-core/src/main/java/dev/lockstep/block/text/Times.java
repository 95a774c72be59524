package dev.lockstep.block.text;

import java.time.DateTimeException;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.ZonedDateTime;
import java.util.Optional;

/// Reads times as operators write them.
public final class Times {
    private Times() {}

    /// Parses a time; empty if the text is something else. `14:03:20` is the most recent occurrence of that local time,
    /// `2026-12-20T14:03:20` is a local date and time, and `2026-12-20T13:03:20Z` is in UTC. An offset such as
    /// `+01:00` may replace the `Z`.
    public static Optional<ZonedDateTime> parse(String text, ZonedDateTime now) {
        try {
            if (text.matches(".*T.*(Z|[+-]\\d\\d:\\d\\d)")) {
                return Optional.of(ZonedDateTime.parse(text));
            }
            if (text.indexOf('T') > 0 || text.indexOf(' ') > 0) {
                return Optional.of(LocalDateTime.parse(text.replace(' ', 'T')).atZone(now.getZone()));
            }
            ZonedDateTime today = now.with(LocalTime.parse(text));
            return Optional.of(today.isAfter(now) ? today.minusDays(1) : today);
        } catch (DateTimeException _) {
            return Optional.empty();
        }
    }

    /// Returns the last instant that a time stands for. One that is given to the second includes that whole second.
    public static ZonedDateTime endOfSecond(ZonedDateTime time) {
        return time.getNano() == 0 ? time.plusNanos(999_999_999) : time;
    }
}
