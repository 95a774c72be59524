package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import java.io.IOException;
import java.util.List;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The points that stay until they expire, whatever `--space` is. The [MachineRecord] lists the last one before each
/// comparison of a whole disk, which may have other data now. The data that a failback has overwritten is kept because
/// of
/// its point's name. Thread-safe.
public final class KeptPoints {
    private static final Logger LOG = LoggerFactory.getLogger(KeptPoints.class);

    private final MachineDisks disks;

    KeptPoints(MachineDisks disks) {
        this.disks = disks;
    }

    public boolean isKept(Segment segment) {
        return isUnreplicated(segment)
                || disks.record().kept().contains(segment.span().first());
    }

    private static boolean isUnreplicated(Segment segment) {
        StartPoint point = segment.start();
        return point != null && point.name().startsWith(PointCatalog.UNREPLICATED);
    }

    /// Returns the number of kept points. It includes the newest point while a comparison runs, because a full drive
    /// can delete that point as soon as the comparison has ended.
    public int count() {
        return (int) points().stream().filter(this::isKept).count();
    }

    /// Returns the numbers of the kept points that still exist, and that of the newest point.
    public List<Long> withNewest() {
        List<Long> kept = disks.record().kept();
        List<Long> points = points().stream().map(it -> it.span().first()).toList();
        return points.stream()
                .filter(number -> kept.contains(number) || number.equals(points.getLast()))
                .toList();
    }

    private List<Segment> points() {
        return Journal.withPoints(disks.replica().journal().segments());
    }

    /// Stops keeping the newest point if the resync that has just ended has changed nothing.
    public void releaseIfUnchanged() {
        List<Segment> points = points();
        long newest = points.isEmpty() ? 0 : points.getLast().span().first();
        MachineRecord record = disks.record();
        if (record.kept().contains(newest) && disks.points().isAtNewest()) {
            try {
                disks.store(record.withKept(
                        record.kept().stream().filter(it -> it != newest).toList()));
            } catch (IOException e) {
                LOG.warn("a recovery point is kept until it expires: {}", e.getMessage());
            }
        }
    }

    /// Returns how to reach the kept points that a later point has superseded, or an empty string if there are none.
    public String advice() {
        Stream<String> overwritten = points().stream()
                .filter(KeptPoints::isUnreplicated)
                .map(point ->
                        "the failback has replaced unreplicated writes on the source host. If you need them, copy the recovery point %s before it expires"
                                .formatted(PointCatalog.start(point).name()));
        return Stream.concat(overwritten, Stream.of(comparisonAdvice()))
                .filter(text -> !text.isEmpty())
                .collect(Collectors.joining("; "));
    }

    private String comparisonAdvice() {
        List<Long> kept = disks.record().kept();
        List<String> times = points().reversed().stream()
                .skip(1)
                .filter(point -> kept.contains(point.span().first()))
                .map(point -> RecoveryPointSelector.exactTime(
                        PointCatalog.start(point).time()))
                .toList();
        return times.isEmpty()
                ? ""
                : "check the source's disks, which may have been replaced or changed without their agent. "
                        + "If their data is wrong, fail over with --at " + String.join(" or ", times);
    }
}
