package dev.lockstep.repagent.hub;

import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Decides which recovery points are kept: one a second for the last hour, one a minute for the last day, and one
/// an hour before that. Ages are measured from the newest point, so nothing expires while the agent is
/// disconnected. Named points are exempt from thinning, but not from the retention period.
///
/// @param keep the retention period
record RetentionPolicy(Duration keep) {
    private static final Duration SECONDS_KEPT = Duration.ofHours(1);
    private static final Duration MINUTES_KEPT = Duration.ofDays(1);

    /// The limit for a merge, whose index is held in memory.
    private static final long RUNS_MAX = 1 << 20;

    /// Deletes and merges segments according to the policy. Replication and reads continue meanwhile.
    void apply(Journal journal) throws IOException {
        Instant now = newest(journal);
        if (now == null) {
            return;
        }
        while (isOld(journal, now) && journal.dropOldest() > 0) {
            // The condition does the work.
        }
        List<Segment> group = new ArrayList<>();
        for (Segment segment : journal.segments()) {
            if (group.isEmpty() || !joins(journal, group, segment, now)) {
                merge(journal, group);
                group.clear();
            }
            if (isMergeable(segment)) {
                group.add(segment);
            }
        }
    }

    /// A damaged segment stays as it is until it expires, so that the operator can restore its file.
    private static boolean isMergeable(Segment segment) {
        return segment instanceof SealedSegment && segment.damage() == null;
    }

    private static void merge(Journal journal, List<Segment> group) throws IOException {
        if (group.size() > 1) {
            journal.merge(List.copyOf(group));
        }
    }

    private static @Nullable Instant newest(Journal journal) {
        return journal.segments().reversed().stream()
                .map(Segment::start)
                .filter(start -> start != null)
                .findFirst()
                .map(StartPoint::time)
                .orElse(null);
    }

    /// Whether the oldest point can go because the second one covers the retention period.
    private boolean isOld(Journal journal, Instant now) {
        List<Segment> points = journal.segments().stream()
                .filter(segment -> segment.start() != null)
                .toList();
        return points.size() > 1
                && !journal.isPinned(points.getFirst())
                && !time(points.get(1)).isAfter(now.minus(keep));
    }

    private static boolean joins(Journal journal, List<Segment> group, Segment next, Instant now) {
        long runs = next.runs() + group.stream().mapToLong(Segment::runs).sum();
        if (!isMergeable(next) || runs > RUNS_MAX) {
            return false;
        }
        StartPoint start = next.start();
        if (start == null) {
            return isPast(time(group.getFirst()), SECONDS_KEPT, now);
        }
        Instant first = time(group.getFirst());
        return start.name().isEmpty()
                && !journal.isPinned(next)
                && (inSameUnit(first, start.time(), Duration.ofMinutes(1), SECONDS_KEPT, now)
                        || inSameUnit(first, start.time(), Duration.ofHours(1), MINUTES_KEPT, now));
    }

    /// Whether two times are in the same minute or hour, and all of that unit is older than `age`.
    private static boolean inSameUnit(Instant one, Instant other, Duration unit, Duration age, Instant now) {
        long number = one.getEpochSecond() / unit.toSeconds();
        return number == other.getEpochSecond() / unit.toSeconds()
                && isPast(Instant.ofEpochSecond((number + 1) * unit.toSeconds()), age, now);
    }

    private static boolean isPast(Instant time, Duration age, Instant now) {
        return !time.isAfter(now.minus(age));
    }

    private static Instant time(Segment segment) {
        StartPoint start = segment.start();
        return start == null ? Instant.MAX : start.time();
    }
}
