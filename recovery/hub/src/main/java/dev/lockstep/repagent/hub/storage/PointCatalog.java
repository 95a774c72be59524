package dev.lockstep.repagent.hub.storage;

import dev.lockstep.block.journal.Segment;
import dev.lockstep.block.journal.StartPoint;
import dev.lockstep.repagent.Message;
import dev.lockstep.repagent.hub.storage.MachineRecord.Volume;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.time.temporal.ChronoUnit;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The volumes, times and ages of a machine's recovery points. A point is identified by the segment that starts at
/// it. The thread that changes the replica adds points, and any thread may read.
public final class PointCatalog {
    /// The name of a point whose consistency is unknown.
    public static final String UNVERIFIED = "unverified";

    /// Begins the name of a point with the data that a failback has overwritten on the source host.
    public static final String UNREPLICATED = "unreplicated-";

    /// The time of a point, and the reading of [Time#millis] when it was taken.
    private record Taken(Instant time, long millis) {}

    private final MachineDisks disks;
    private final PointClock clock;
    private final long openedMillis = Time.millis();

    /// The steady time at `openedMillis`.
    private final Instant opened;

    /// The steady time of all [undated][#isUndated] points, which is that of the last, or null if there are none.
    private final @Nullable Instant undated;

    /// The last point since the opening. It has no segment of its own if the guest was idle.
    private volatile @Nullable Taken last;

    /// The first numbers of the segments whose points have a volume that the next point lacks.
    private final Set<Long> beforeRemoval = ConcurrentHashMap.newKeySet();

    PointCatalog(MachineDisks disks) {
        this.disks = disks;
        List<Segment> all = segments();
        clock = new PointClock(all.isEmpty() ? 0 : start(all.getLast()).time().toEpochMilli());
        List<Segment> stored = Journal.withPoints(disks.replica().journal().segments());
        List<Instant> released = releasedTimes(stored).toList();
        undated = released.equals(released.stream().sorted().toList()) ? null : released.getLast();
        opened = stored.isEmpty() ? Time.now() : steadyTime(stored.getLast());
        for (int next = 1; next < stored.size(); next++) {
            noteRemoval(stored.get(next - 1), volumes(stored.get(next)).keySet());
        }
    }

    private void noteRemoval(Segment point, Set<Integer> nextVolumes) {
        if (!nextVolumes.containsAll(volumes(point).keySet())) {
            beforeRemoval.add(point.span().first());
        }
    }

    /// Whether a point has the last data of a volume that was then removed, perhaps because its drive had died.
    public boolean precedesRemoval(Segment point) {
        return beforeRemoval.contains(point.span().first());
    }

    private Stream<Instant> releasedTimes(List<Segment> points) {
        return points.stream()
                .filter(point -> epoch(point).segment() == 0)
                .map(point -> start(point).time());
    }

    /// Whether an earlier release has stored a point among others whose times are out of order.
    public boolean isUndated(Segment point) {
        return undated != null && epoch(point).segment() == 0;
    }

    /// Returns the segments that start at a point, oldest first.
    public List<Segment> segments() {
        return Journal.withPoints(disks.replica().journal().usable());
    }

    /// Returns a function from the stored time of a point to its [listed][PointClock#listed] time.
    public UnaryOperator<Instant> listing() {
        Set<Instant> released = releasedTimes(segments()).collect(Collectors.toSet());
        return time -> released.contains(time)
                ? time.truncatedTo(ChronoUnit.SECONDS)
                : Instant.ofEpochMilli(PointClock.listed(time.toEpochMilli()));
    }

    /// Returns the point that a name or a time selects, or the newest for null.
    public Segment find(@Nullable String when) throws IOException {
        return RecoveryPointSelector.find(
                disks.replica().journal(), listing(), when, now().atZone(ZoneId.systemDefault()));
    }

    /// Returns the volumes that a point covers, by number, with the sizes that they had then.
    public SortedMap<Integer, Volume> volumes(Segment point) {
        List<Long> sizes = epoch(point).sizes();
        SortedMap<Integer, Volume> volumes = new TreeMap<>();
        for (int number = 0; number < sizes.size(); number++) {
            if (sizes.get(number) != Epoch.ABSENT) {
                volumes.put(
                        number, new Volume(disks.record().volumes().get(number).name(), sizes.get(number)));
            }
        }
        return volumes;
    }

    /// Returns the volumes of the point that the machine was recovered at, or else of the newest. Before the first
    /// point it returns all. Recovered volumes have the sizes of their replicas, which a failback needs.
    public List<Volume> currentVolumes() {
        MachineRecord.Recovered recovered = disks.record().recovered();
        return segments().reversed().stream()
                .filter(point -> recovered == null || point.span().first() == recovered.segment())
                .findFirst()
                .map(point -> recovered == null
                        ? List.copyOf(volumes(point).values())
                        : volumes(point).keySet().stream()
                                .map(disks.record().volumes()::get)
                                .toList())
                .orElse(disks.record().volumes());
    }

    /// Whether the newest point was taken after a volume had left the machine.
    public boolean isRemoved(int volume) {
        List<Long> sizes = newestSizes();
        return volume < sizes.size() && sizes.get(volume) == Epoch.ABSENT;
    }

    /// Whether a point has a volume. That includes the points which restoring a damaged file would bring back.
    boolean isCovered(int volume) {
        return disks.replica().journal().segments().stream()
                .anyMatch(segment -> volumes(segment).containsKey(volume));
    }

    /// Whether the images are known to be as they were at the newest point.
    public boolean isAtNewest() {
        List<Segment> all = segments();
        return !all.isEmpty()
                && disks.replica().journal().since(all.getLast().span().first()).stream()
                        .allMatch(it -> it.runs() == 0 && !it.isDamaged());
    }

    private List<Long> newestSizes() {
        List<Segment> all = segments();
        return all.isEmpty() ? List.of() : epoch(all.getLast()).sizes();
    }

    /// Returns a point's place on a scale that follows the hub's monotonic clock to within 2 seconds, and stands
    /// still while the hub is stopped. Only differences between the points of one machine have a meaning.
    public Instant steadyTime(Segment point) {
        return undated != null && isUndated(point)
                ? undated
                : start(point).time().plusMillis(epoch(point).shiftMillis());
    }

    /// Returns the present by the clock of the last point. After a restart, it is not before the newest point.
    public Instant now() {
        Taken taken = last;
        if (taken != null) {
            return taken.time.plusMillis(Time.millis() - taken.millis);
        }
        Duration lag = lag();
        return lag == null ? Time.now() : start(segments().getLast()).time().plus(lag);
    }

    /// Returns the age of the newest point, or null if there is none. An idle guest's point is renewed each second.
    public @Nullable Duration lag() {
        Taken taken = last;
        if (taken != null) {
            return Duration.ofMillis(Time.millis() - taken.millis);
        }
        List<Segment> all = segments();
        return all.isEmpty()
                ? null
                : Duration.ofMillis(Math.max(
                        Time.millis() - openedMillis,
                        start(all.getLast()).time().until(Time.now(), ChronoUnit.MILLIS)));
    }

    /// Returns the last time at which the source had the data of the newest point, given that point's listed time.
    public Instant validUntil(Instant newest) {
        Taken taken = last;
        Instant second = taken == null ? newest : taken.time.truncatedTo(ChronoUnit.SECONDS);
        return second.isAfter(newest) ? second : newest;
    }

    /// Adds an agent's point for the current state of the images.
    ///
    /// @param takenMillis the reading of [Time#millis] when the agent took it
    public void add(Message.Point point, String name, long takenMillis, Map<Integer, Volume> volumes)
            throws IOException {
        long hub = Time.now().toEpochMilli() - (Time.millis() - takenMillis);
        long time = clock.time(takenMillis, hub, point.timeMillis(), point.hubMillis() == 0);
        add(new Taken(Instant.ofEpochMilli(time), takenMillis), point.quiesced(), name, volumes);
    }

    /// Adds a point for images that the hub has written itself.
    public void add(String name, Map<Integer, Volume> volumes) throws IOException {
        add(new Taken(now(), Time.millis()), false, name, volumes);
    }

    /// Adds a point for images whose consistency is unknown, with the time of their last change.
    public void addUnverified() throws IOException {
        SortedMap<Integer, Volume> volumes =
                volumes(disks.replica().journal().segments().getLast());
        long changed = volumes.values().stream()
                .mapToLong(each ->
                        disks.directory().path().resolve(each.image()).toFile().lastModified())
                .max()
                .orElse(0);
        long age = Math.max(0, now().toEpochMilli() - changed);
        add(new Taken(now().minusMillis(age), Time.millis() - age), false, UNVERIFIED, volumes);
    }

    private void add(Taken taken, boolean quiesced, String name, Map<Integer, Volume> volumes) throws IOException {
        Replica replica = disks.replica();
        Journal journal = replica.journal();
        List<Long> sizes = IntStream.range(0, disks.record().volumes().size())
                .mapToObj(volumes::get)
                .map(volume -> volume == null ? Epoch.ABSENT : volume.bytes())
                .toList();
        if (!journal.isAtPoint() || !name.isEmpty() || !sizes.equals(newestSizes())) {
            List<Segment> all = segments();
            if (!all.isEmpty()) {
                noteRemoval(all.getLast(), volumes.keySet());
            }
            long time = clock.unique(
                    taken.millis,
                    taken.time.toEpochMilli(),
                    all.stream().map(each -> start(each).time().toEpochMilli()).toList());
            long steady = opened.toEpochMilli() + taken.millis - openedMillis;
            long next = journal.nextNumber();
            List<Epoch> epochs = new Epoch(next, sizes, steady - time)
                    .addTo(
                            disks.epochs(),
                            all.isEmpty()
                                    ? 0
                                    : journal.segments().getFirst().span().first());
            if (!epochs.equals(disks.epochs())) {
                replica.retryWhenFull(() -> disks.storeEpochs(epochs));
            }
            replica.reach(new StartPoint(journal.confirmed(), Instant.ofEpochMilli(time), quiesced, name));
        } else {
            replica.syncChecksums();
        }
        last = taken;
    }

    private Epoch epoch(Segment point) {
        return Epoch.of(disks.epochs(), point.span().first());
    }

    static StartPoint start(Segment point) {
        return Objects.requireNonNull(point.start());
    }
}
