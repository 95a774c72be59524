package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.block.text.Times;
import dev.lockstep.colo.runtime.Time;
import java.io.IOException;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Finds the recovery point that an operator specifies. `14:03:20` is the most recent occurrence of that local
/// time, `2026-12-20T14:03:20` is a local date and time, and `2026-12-20T13:03:20Z` is in UTC. Anything else is the
/// name of a recovery point.
final class RecoveryPointSelector {
    private RecoveryPointSelector() {}

    /// Returns the segment of the point with that name, or of the newest point that is not after that time.
    ///
    /// @param text null for the newest point
    /// @throws IOException if there is no such point
    static Segment find(Journal journal, @Nullable String text, ZonedDateTime now) throws IOException {
        List<Segment> points = journal.usable().stream()
                .filter(segment -> segment.start() != null)
                .toList();
        if (points.isEmpty() && journal.needsBeforeImages()) {
            throw new IOException(
                    "every recovery point needs a damaged journal file, which `hub status` names. Restore"
                            + " it, or start the agent. If neither is possible, VOLUME.raw on the hub has the last data received");
        } else if (points.isEmpty()) {
            throw new IOException("there is no recovery point yet, because the first sync has not completed");
        }
        if (text == null) {
            return points.getLast();
        }
        for (Segment point : points.reversed()) {
            if (start(point).name().equals(text)) {
                return point;
            }
        }
        Instant time = Times.parse(text, now)
                .map(it -> Times.endOfSecond(it).toInstant())
                .orElse(null);
        if (time == null) {
            throw new IOException(
                    "'%s' is neither a time, such as 14:03:20 or 2026-12-20T14:03:20, nor the name of a recovery point"
                            .formatted(text));
        }
        for (Segment point : points.reversed()) {
            if (!start(point).time().isAfter(time)) {
                return point;
            }
        }
        throw new IOException("there is no recovery point at or before %s: the oldest recovery point is from %s"
                .formatted(
                        local(time, now.getZone()),
                        local(start(points.getFirst()).time(), now.getZone())));
    }

    /// Finds a recovery point, using the current time and the time zone of this host.
    static Segment find(Journal journal, @Nullable String when) throws IOException {
        return find(journal, when, Time.now().atZone(ZoneId.systemDefault()));
    }

    /// Formats a time as local time, to the second.
    static String local(Instant time, ZoneId zone) {
        return LocalDateTime.ofInstant(time, zone).withNano(0).format(DateTimeFormatter.ISO_LOCAL_DATE_TIME);
    }

    private static StartPoint start(Segment segment) {
        return java.util.Objects.requireNonNull(segment.start());
    }
}
