package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.journal.SealedSegment;
import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import java.time.Duration;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// Decides which recovery points are deleted, for their age or for space. It does no I/O; [HistoryKeeper] does.
///
/// @param keep the retention period
/// @param spaceBytes the limit for all journals together
public record RetentionPolicy(Duration keep, long spaceBytes) {
    /// The limit for a merge, whose index is held in memory.
    private static final long RUNS_MAX = 1 << 20;

    private static final long RESERVE_BYTES_MAX = 1 << 30;

    /// Covers the metadata that a write needs, such as the index of a segment.
    private static final long DELETION_BYTES_MIN = 8 << 20;

    /// The space that a machine uses.
    ///
    /// @param deletableBytes the result of [#deletableBytes]
    /// @param recentBytes what it has written to the hub's drive in about the last hour, except for a completed
    ///     first sync
    /// @param isWriting whether it has written in the last seconds
    record Usage(String machine, long journalBytes, long deletableBytes, long recentBytes, boolean isWriting) {
        private long weight() {
            return Math.max(journalBytes, recentBytes);
        }
    }

    /// The hub's file system, of which 2 % are kept free, and at most 1 GiB.
    public record Drive(long freeBytes, long totalBytes) {
        public long reserve() {
            return Math.min(totalBytes / 50, RESERVE_BYTES_MAX);
        }

        /// Whether the reserve, divided by `divisor`, is still free after a write.
        boolean fits(long bytes, int divisor) {
            return totalBytes == 0 || freeBytes - bytes >= reserve() / divisor;
        }
    }

    /// The decision about a write that needs the reserve.
    ///
    /// @param payer the machine that first loses its oldest `bytes` of history, or null
    record Decision(@Nullable String payer, long bytes, boolean isAdmitted) {}

    /// Returns the size of the segments before the first point that must stay: a pinned one, or the newest whose
    /// segment is intact.
    static long deletableBytes(List<Segment> segments, Predicate<Segment> isPinned) {
        long before = 0;
        long deletable = 0;
        for (Segment segment : segments) {
            deletable = segment.start() != null && segment.damage() == null ? before : deletable;
            if (isPinned.test(segment)) {
                break;
            }
            before += segment.bytes();
        }
        return deletable;
    }

    /// Returns the size of the segments before the point that covers the retention period.
    ///
    /// @param time gives the time of a segment's point. Ages are measured from the newest point
    long expiredBytes(List<Segment> segments, Function<Segment, Instant> time) {
        Instant limit = newest(segments, time).minus(keep);
        return deletableBytes(
                segments.stream()
                        .takeWhile(each ->
                                each.start() == null || !time.apply(each).isAfter(limit))
                        .toList(),
                _ -> false);
    }

    /// Returns the size that each journal may have: an equal part of what the smaller journals leave.
    long share(List<Usage> all) {
        long left = spaceBytes;
        int count = all.size();
        for (long bytes : all.stream().mapToLong(Usage::journalBytes).sorted().toArray()) {
            if (bytes > left / count) {
                return left / count;
            }
            left -= bytes;
            count--;
        }
        return Long.MAX_VALUE;
    }

    /// Returns the bytes that each journal loses to meet the limit. While one journal cannot shrink to its share,
    /// the limit is out of reach, and only the machines that write lose anything.
    Map<String, Long> meetLimit(List<Usage> all) {
        long share = share(all);
        boolean isReachable = all.stream().allMatch(each -> each.journalBytes - each.deletableBytes <= share);
        Map<String, Long> losses = new HashMap<>();
        for (Usage each : all) {
            long bytes = Math.min(each.journalBytes - share, each.deletableBytes);
            if (bytes > 0 && (isReachable || each.isWriting)) {
                losses.put(each.machine, bytes);
            }
        }
        return losses;
    }

    /// Decides about a write that needs the reserve. The heaviest user of the drive pays for it, if that frees
    /// enough. Otherwise that machine stops at half of the reserve, and the others pay only in its last quarter.
    /// No machine pays for one that has a larger journal.
    ///
    /// @param isOwn whether no other machine may pay: for a first sync and a recovery test
    static Decision admit(List<Usage> all, Usage writer, long bytes, boolean isOwn, Drive drive) {
        long missing = bytes - Math.max(0, drive.freeBytes - drive.reserve());
        long needed = Math.max(missing, Math.min(drive.reserve(), DELETION_BYTES_MIN));
        List<Usage> liable = all.stream()
                .filter(each -> each.machine.equals(writer.machine) || (!isOwn && each.weight() > writer.weight()))
                .sorted(Comparator.comparingLong(Usage::weight).reversed())
                .toList();
        boolean isAdmitted = liable.size() > 1 || all.size() == 1 || drive.fits(bytes, 2);
        return liable.stream()
                .limit(drive.fits(bytes, 4) ? 1 : liable.size())
                .filter(each -> each.deletableBytes >= needed)
                .filter(each -> each.machine.equals(writer.machine) || each.journalBytes > writer.journalBytes)
                .findFirst()
                .map(payer -> new Decision(payer.machine, needed, true))
                .orElse(new Decision(null, 0, isAdmitted));
    }

    /// Returns the groups of segments to merge, so that one point a second remains for the last hour, one a minute
    /// for the last day, and one an hour before that. Named and pinned points remain too, and the last before an
    /// outage. A damaged segment stays as it is, so that the operator can restore its file.
    static List<List<Segment>> merges(
            List<Segment> segments, Function<Segment, Instant> time, Predicate<Segment> isPinned) {
        Instant now = newest(segments, time);
        List<List<Segment>> groups = new ArrayList<>();
        Instant groupUnit = null;
        long runs = 0;
        Iterator<Instant> following =
                Journal.withPoints(segments).stream().skip(1).map(time).iterator();
        for (Segment segment : segments) {
            StartPoint start = segment.start();
            boolean precedesOutage = start != null
                    && following.hasNext()
                    && following.next().isAfter(time.apply(segment).plus(Duration.ofHours(1)));
            boolean isMergeable = segment instanceof SealedSegment && segment.damage() == null;
            Instant unit = !isMergeable ? null : start == null ? groupUnit : unit(time.apply(segment), now);
            boolean remains = precedesOutage
                    || isPinned.test(segment)
                    || (start != null && !start.name().isEmpty());
            runs += segment.runs();
            if (unit == null || !unit.equals(groupUnit) || remains || runs > RUNS_MAX) {
                groups.add(new ArrayList<>());
                groupUnit = start == null ? null : unit;
                runs = segment.runs();
            }
            groups.getLast().add(segment);
        }
        return groups.stream().filter(group -> group.size() > 1).toList();
    }

    /// Returns the groups of segments to merge in place of a deletion, which a kept point prevents.
    ///
    /// @param exempt the segments whose points remain
    /// @param bytes the size of the segments that are to lose their points
    static List<List<Segment>> mergesForSpace(
            List<Segment> segments, Set<Segment> exempt, Predicate<Segment> isPinned, long bytes) {
        List<List<Segment>> groups = new ArrayList<>();
        long deletable = deletableBytes(segments, isPinned);
        long left = bytes;
        long runs = 0;
        boolean followsDamage = false;
        for (Segment segment : segments) {
            if (deletable <= 0 || left <= 0) {
                break;
            }
            deletable -= segment.bytes();
            left -= exempt.contains(segment) ? 0 : segment.bytes();
            runs += segment.runs();
            boolean isDamaged = !(segment instanceof SealedSegment) || segment.damage() != null;
            if (groups.isEmpty() && !exempt.contains(segment)) {
                continue;
            }
            if (exempt.contains(segment) || isDamaged || followsDamage || runs > RUNS_MAX) {
                groups.add(new ArrayList<>());
                runs = segment.runs();
            }
            groups.getLast().add(segment);
            followsDamage = isDamaged;
        }
        return groups.stream().filter(group -> group.size() > 1).toList();
    }

    /// Returns the segments that do not count towards the limit: those of each kept point, and that of the next point.
    /// The age of the latter decides when the kept one expires.
    static Set<Segment> exempt(List<Segment> segments, Predicate<Segment> isKept) {
        Set<Segment> exempt = new HashSet<>();
        boolean followsKept = false;
        for (Segment segment : segments) {
            if (followsKept || isKept.test(segment)) {
                exempt.add(segment);
            }
            followsKept = segment.start() == null ? followsKept : isKept.test(segment);
        }
        return exempt;
    }

    /// Returns the start of the hour or minute that keeps one point, or null if all points of that age remain.
    private static @Nullable Instant unit(Instant time, Instant now) {
        if (time.isBefore(now.minus(Duration.ofDays(1)).truncatedTo(ChronoUnit.HOURS))) {
            return time.truncatedTo(ChronoUnit.HOURS);
        }
        boolean isOld = time.isBefore(now.minus(Duration.ofHours(1)).truncatedTo(ChronoUnit.MINUTES));
        return isOld ? time.truncatedTo(ChronoUnit.MINUTES) : null;
    }

    private static Instant newest(List<Segment> segments, Function<Segment, Instant> time) {
        List<Segment> points = Journal.withPoints(segments);
        return points.isEmpty() ? Instant.EPOCH : time.apply(points.getLast());
    }
}
