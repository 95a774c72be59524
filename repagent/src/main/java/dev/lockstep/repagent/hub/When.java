package dev.lockstep.repagent.hub;

import java.io.IOException;
import java.time.DateTimeException;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.LocalTime;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// How operators write a moment: `14:03:20` is the last time that it was so late,
/// `2026-12-20T14:03:20` is that time here, `2026-12-20T13:03:20Z` is that time everywhere, and
/// anything else is a mark's name.
final class When {
    private When() {}

    /// The newest moment that is not after a time, or that has a name.
    ///
    /// @param text null is the newest of all
    /// @throws IOException with one sentence if there is none
    static Segment find(Journal journal, @Nullable String text, ZonedDateTime now) throws IOException {
        List<Segment> moments = journal.segments().stream()
                .filter(segment -> segment.start() != null)
                .toList();
        if (moments.isEmpty()) {
            throw new IOException("there is no moment yet: its first copy is not complete");
        }
        if (text == null) {
            return moments.getLast();
        }
        for (Segment moment : moments.reversed()) {
            if (start(moment).name().equals(text)) {
                return moment;
            }
        }
        Instant time = time(text, now);
        if (time == null) {
            throw new IOException("'%s' is neither a time, as 14:03:20 or 2026-12-20T14:03:20, nor the name of a moment"
                    .formatted(text));
        }
        for (Segment moment : moments.reversed()) {
            if (!start(moment).time().isAfter(time)) {
                return moment;
            }
        }
        throw new IOException("the oldest moment is of %s"
                .formatted(local(start(moments.getFirst()).time(), now.getZone())));
    }

    /// The same, said at this moment and in the time zone of this host.
    static Segment find(Journal journal, @Nullable String when) throws IOException {
        return find(journal, when, ZonedDateTime.now(ZoneId.systemDefault()));
    }

    /// A time as people here read it, to the second.
    static String local(Instant time, ZoneId zone) {
        return LocalDateTime.ofInstant(time, zone).withNano(0).format(DateTimeFormatter.ISO_LOCAL_DATE_TIME);
    }

    private static @Nullable Instant time(String text, ZonedDateTime now) {
        try {
            if (text.endsWith("Z")) {
                return endOfSecond(ZonedDateTime.parse(text));
            }
            if (text.indexOf('T') > 0 || text.indexOf(' ') > 0) {
                return endOfSecond(LocalDateTime.parse(text.replace(' ', 'T')).atZone(now.getZone()));
            }
            ZonedDateTime today = now.with(LocalTime.parse(text));
            return endOfSecond(today.isAfter(now) ? today.minusDays(1) : today);
        } catch (DateTimeException _) {
            return null;
        }
    }

    /// Who names a second means all of it.
    private static Instant endOfSecond(ZonedDateTime time) {
        return time.getNano() == 0 ? time.plusNanos(999_999_999).toInstant() : time.toInstant();
    }

    private static RecoveryPoint start(Segment segment) {
        return java.util.Objects.requireNonNull(segment.start());
    }
}
