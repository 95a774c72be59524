package dev.lockstep.repagent.hub.storage;

import static dev.lockstep.repagent.hub.storage.PointCatalog.start;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.text.Times;
import java.io.IOException;
import java.time.Instant;
import java.time.ZoneId;
import java.time.ZonedDateTime;
import java.time.format.DateTimeFormatter;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// Finds the recovery point that an operator specifies. `14:03:20` is the most recent occurrence of that local
/// time, `2026-12-20T14:03:20` is a local date and time, and `2026-12-20T13:03:20Z` is in UTC. Anything else is the
/// name of a recovery point.
public final class RecoveryPointSelector {
    private RecoveryPointSelector() {}

    /// Returns the last point with that name or listed time, or else the last point that is not after that time.
    ///
    /// @param listing see [PointCatalog#listing]
    /// @param text null for the newest point
    /// @throws IOException if there is no such point
    static Segment find(Journal journal, UnaryOperator<Instant> listing, @Nullable String text, ZonedDateTime now)
            throws IOException {
        List<Segment> points = Journal.withPoints(journal.usable());
        if (journal.hasLostAllPoints()) {
            throw new IOException("every recovery point needs a damaged file, which `hub status` names. Restore"
                    + " it, or start the agent. If neither is possible, a failover with --force and without --at uses"
                    + " the last data received, which is inconsistent if a sync or a write was in progress");
        } else if (points.isEmpty()) {
            throw new IOException("there is no recovery point yet, because the first sync has not completed");
        }
        if (text == null) {
            return points.getLast();
        }
        for (Segment point : points.reversed()) {
            if (!text.isEmpty() && start(point).name().equals(text)) {
                return point;
            }
        }
        ZonedDateTime time = Times.parse(text, now).orElse(null);
        if (time == null) {
            throw new IOException(
                    "'%s' is neither a time, such as 14:03:20 or 2026-12-20T14:03:20, nor the name of a recovery point"
                            .formatted(text));
        }
        Instant end = Times.endOfSecond(time).toInstant();
        Segment found = null;
        for (Segment point : points.reversed()) {
            Instant taken = start(point).time();
            if (listing.apply(taken).equals(time.toInstant())) {
                return point;
            } else if (!taken.isAfter(end)
                    && (found == null || taken.isAfter(start(found).time()))) {
                found = point;
            }
        }
        if (found == null) {
            throw new IOException("there is no recovery point at or before %s: the oldest recovery point is from %s"
                    .formatted(
                            local(time.toInstant(), now.getZone()),
                            local(listing.apply(start(points.getFirst()).time()), now.getZone())));
        }
        return found;
    }

    /// Formats the second of a time in the hub's time zone.
    public static String time(Instant time) {
        return exactTime(time.truncatedTo(ChronoUnit.SECONDS));
    }

    public static String exactTime(Instant time) {
        return local(time, ZoneId.systemDefault());
    }

    /// Formats a time as local time. It has an offset in the hour that repeats when daylight saving time ends.
    static String local(Instant time, ZoneId zone) {
        ZonedDateTime local = time.atZone(zone);
        boolean isRepeated = !local.equals(local.withEarlierOffsetAtOverlap());
        return local.format(
                isRepeated ? DateTimeFormatter.ISO_OFFSET_DATE_TIME : DateTimeFormatter.ISO_LOCAL_DATE_TIME);
    }
}
