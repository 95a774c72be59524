package dev.lockstep.cluster.schedule;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshot;
import dev.lockstep.cluster.snapshot.SnapshotGuests;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.Copies;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.control.command.Command;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.time.format.DateTimeFormatter;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Collectors;

/// The schedules of the kind `snapshot`: each run takes one, and deletes those that the retention does not keep.
@SuppressWarnings("InvalidParam") // The comment names a kind.
public record SnapshotSchedules(
        SnapshotHost host, SnapshotService snapshots, SnapshotGuests guests, Scheduler scheduler)
        implements Scheduler.Job {
    private static final DateTimeFormatter NAME = DateTimeFormatter.ofPattern(
                    "'auto-'uuuuMMdd'T'HHmmss'Z'", Locale.ROOT)
            .withZone(ZoneOffset.UTC);

    private static final int PARALLEL_RUNS = 4;

    /// Registers this kind with the scheduler, which must not have started.
    public void register() {
        scheduler.register(Schedule.SNAPSHOT, PARALLEL_RUNS, this);
    }

    /// Returns the command that sets a snapshot schedule.
    public Command<?> command() {
        return ScheduleCalls.SET_SNAPSHOTS.serve(
                it -> host.attempt("schedule snapshots of " + it.schedule().target(), () -> schedule(it)));
    }

    private ScheduleStatus schedule(ScheduleCalls.SetSnapshots request) throws IOException, InterruptedException {
        Map<String, String> settings = request.quiesce() ? Map.of(Schedule.QUIESCE, "true") : Map.of();
        Schedule schedule = request.schedule().toSchedule(Schedule.SNAPSHOT, settings);
        Catalog catalog = host.store().refresh().catalog();
        boolean hasEarlier = new SnapshotIndex(catalog)
                .all().stream()
                        .anyMatch(it -> it.owner() == Snapshot.Owner.SCHEDULE
                                && schedule.target().includes(catalog, it.volume()));
        return scheduler.editor().put(schedule, hasEarlier);
    }

    /// Takes the snapshot of the volume or the guest of a run, which may also be a backup's.
    public SnapshotGroup take(ScheduledRun run, String name, Snapshot.Owner owner)
            throws IOException, InterruptedException {
        Target subject = run.subject();
        boolean quiesce = run.schedule().settings().containsKey(Schedule.QUIESCE);
        return subject.type() == Target.Type.GUEST
                ? guests.create(subject.name(), name, owner, quiesce)
                : snapshots.create(List.of(subject.name()), name, owner, quiesce);
    }

    @Override
    public Instant run(ScheduledRun run) throws IOException, InterruptedException {
        List<List<Snapshot>> before = scheduled(host.store().view(), run);
        Snapshot last = before.isEmpty() ? null : before.getLast().getFirst();
        try {
            if (last != null && run.continues(last.time())) {
                return last.time();
            }
            if (last != null && last.name().equals(NAME.format(Time.now()))) {
                Time.sleep(Duration.ofSeconds(1));
            }
            SnapshotGroup group = take(run, NAME.format(Time.now()), Snapshot.Owner.SCHEDULE);
            String warning = group.freezeError() == null
                    ? null
                    : "%s is only crash-consistent: %s".formatted(group.name(), group.freezeError());
            run.update(it -> it.withWarning(warning, 0));
            return Time.now();
        } finally {
            // A volume that has reached its limit of snapshots needs this most.
            prune(run);
        }
    }

    /// A snapshot that is pinned or has clients stays until a later run.
    private void prune(ScheduledRun run) throws IOException, InterruptedException {
        ClusterView view = host.store().refresh();
        List<List<Snapshot>> expired = new ArrayList<>(scheduled(view, run));
        Instant keptUntil = run.keptUntil();
        expired.removeIf(it -> !it.getFirst().time().isAfter(keptUntil));
        expired.removeAll(
                run.schedule().keep().select(expired, it -> it.getFirst().time()));
        expired.addAll(displaced(view, run));
        if (expired.isEmpty()) {
            return;
        }
        Copies copies = host.copies(view, expired.stream().flatMap(List::stream).toList(), view::isOnline);
        for (List<Snapshot> group : expired) {
            if (group.stream()
                    .allMatch(it -> SnapshotIndex.holders(view, it).isEmpty()
                            && copies.readers(it).isEmpty())) {
                snapshots.delete(group);
            }
        }
    }

    /// Returns the groups to which a run's retention applies, oldest first.
    private static List<List<Snapshot>> scheduled(ClusterView view, ScheduledRun run) {
        return new SnapshotIndex(view.catalog())
                .all().stream()
                        .filter(it -> it.owner() == Snapshot.Owner.SCHEDULE && belongsTo(run, it, view.catalog()))
                        .collect(Collectors.groupingBy(Snapshot::id))
                        .values()
                        .stream()
                        .sorted(Comparator.comparingLong(it -> it.getFirst().sequence()))
                        .toList();
    }

    /// A snapshot belongs to the volume's ID or the guest's UUID, whatever has that name now.
    private static boolean belongsTo(ScheduledRun run, Snapshot snapshot, Catalog catalog) {
        if (snapshot.guest() != null) {
            return GuestSnapshot.definition(catalog, snapshot)
                    .filter(it -> it.uuid().equals(run.subjectId()))
                    .isPresent();
        }
        return snapshot.volumeId().equals(run.subjectId());
    }

    /// Returns the snapshots that a schedule for all has taken of a guest's volumes before they joined the guest, and
    /// that the guest's own snapshots have displaced since.
    private static List<List<Snapshot>> displaced(ClusterView view, ScheduledRun run) {
        List<List<Snapshot>> displaced = new ArrayList<>();
        for (VolumeRecord volume : view.catalog().volumes().values()) {
            if (run.schedule().target().equals(Target.ALL)
                    && view.catalog().guestOf(volume.name()).map(Target::guest).equals(Optional.of(run.subject()))) {
                Instant keptUntil = run.formerKeptUntil(volume.name());
                List<Snapshot> series = new SnapshotIndex(view.catalog())
                        .of(volume).stream()
                                .filter(it -> it.owner() == Snapshot.Owner.SCHEDULE)
                                .toList();
                List<Snapshot> kept = run.schedule().keep().select(series, Snapshot::time);
                series.stream()
                        .filter(it -> it.guest() == null
                                && !kept.contains(it)
                                && it.time().isAfter(keptUntil))
                        .forEach(it -> displaced.add(List.of(it)));
            }
        }
        return displaced;
    }
}
