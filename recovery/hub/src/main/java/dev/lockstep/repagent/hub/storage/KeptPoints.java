package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.util.HashSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The points that stay until they expire, whatever `--space` is. The [MachineRecord] lists the last one before each
/// comparison of a whole disk, which may have other data now. So does `hold.json`, in which 0.2.0-beta7 has stored the
/// points before disks that it had admitted without proof. The data that a failback has overwritten is kept because of
/// its point's name. Thread-safe.
public final class KeptPoints {
    private static final Logger LOG = LoggerFactory.getLogger(KeptPoints.class);
    private static final String HOLD = "hold.json";

    private final MachineDisks disks;

    /// The first numbers of the segments in `hold.json`. The set is replaced, never modified.
    private volatile Set<Long> held = new HashSet<>();

    KeptPoints(MachineDisks disks) {
        this.disks = disks;
        try {
            Json.parse(Files.readString(disks.directory().path().resolve(HOLD)))
                    .forEach(number -> held.add(number.asLong(0)));
        } catch (NoSuchFileException _) {
            // No point is held.
        } catch (IOException e) {
            LOG.warn("cannot read {} in {}: {}", HOLD, disks.directory().path(), e.getMessage());
        }
    }

    public boolean isKept(Segment segment) {
        return isHeld(segment)
                || isUnreplicated(segment)
                || disks.record().kept().contains(segment.span().first());
    }

    private static boolean isUnreplicated(Segment segment) {
        StartPoint point = segment.start();
        return point != null && point.name().startsWith(PointCatalog.UNREPLICATED);
    }

    /// Whether a segment's point stays even on a full drive, until the operator releases the hold.
    public boolean isHeld(Segment segment) {
        return held.contains(segment.span().first());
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

    /// Whether `hold.json` lists the point of a segment, or a later one.
    public boolean hasHoldSince(long segment) {
        return held.stream().anyMatch(number -> number >= segment);
    }

    public void releaseHold() throws IOException {
        disks.directory().delete(HOLD);
        held = Set.of();
    }

    /// Returns the ID by which the operator releases the hold.
    public String holdId(String machine) {
        return "%08x".formatted(Objects.hash(machine, held));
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

    /// Returns the operator's choices, or an empty string if no point is held.
    public String holdAdvice(String machine) {
        return points().stream()
                .filter(this::isHeld)
                .findFirst()
                .map(Segment::start)
                .map(point ->
                        ("check the source's disks, which an earlier release has admitted without proof. If they are right, run: "
                                        + "lockstep hub accept %s %s. Otherwise fail over with --at %s")
                                .formatted(machine, holdId(machine), RecoveryPointSelector.exactTime(point.time())))
                .orElse("");
    }
}
