package dev.lockstep.cluster.simulation.history;

import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.GuestCalls;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshot;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.SnapshotCalls;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.cluster.snapshot.record.SnapshotLimits;
import dev.lockstep.cluster.snapshot.record.SnapshotStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;

/// The commands on snapshots, clones and snapshot schedules, for volumes and for guests.
record SnapshotMoves(Operator operator, Ledger ledger, VolumeMoves volumes, GuestMoves guests) {
    static final List<String> NAMES = List.of("s0", "s1", "s2", "s3", "s4");

    List<Move> all() {
        return List.of(
                new Move("snapshot", 6, () -> create(operator.any(NAMES))),
                new Move("delete a snapshot", 4, () -> delete(operator.any(ledger.snapshots()))),
                new Move("pin a snapshot", 1, this::pin),
                new Move(
                        "limit snapshots",
                        1,
                        () -> limit(
                                operator.any(ledger.dataVolumes()).name(),
                                operator.below(4),
                                8192L * operator.below(3))),
                new Move("read a snapshot", 2, () -> operator.check(anyOfBlocks())),
                new Move("revert", 3, () -> revert(anyOfBlocks())),
                new Move("try to abandon a revert", 1, this::abandon),
                new Move("clone", 2, this::cloneVolume),
                new Move("delete a snapshot during its copy", 2, this::deleteDuringCopy),
                new Move("move the only copy of a snapshot", 2, true, this::moveOnlyCopy),
                new Move("commands of several operators", 2, true, this::limitAtOnce),
                new Move("clone a guest", 2, true, this::cloneGuest),
                new Move(
                        "list snapshots",
                        1,
                        () -> operator.call(SnapshotCalls.LIST, new SnapshotCalls.Listing(null, false))),
                new Move(
                        "schedule snapshots",
                        1,
                        () -> operator.call(
                                ScheduleCalls.SET_SNAPSHOTS, new ScheduleCalls.SetSnapshots(anySchedule(), false))),
                new Move(
                        "run a schedule",
                        2,
                        () -> operator.call(ScheduleCalls.RUN, anySelection().run(false))),
                new Move("remove a schedule", 1, () -> operator.call(ScheduleCalls.REMOVE, anySelection())));
    }

    Snapshot anyOfBlocks() throws IOException, InterruptedException {
        return operator.anyOrCreate(
                () -> ledger.snapshots().stream()
                        .filter(it -> Ledger.holdsBlocks(it.volume()))
                        .toList(),
                () -> create(operator.any(NAMES)));
    }

    /// Takes a snapshot of a volume, or of its guest, under a new name. Returns the volume's part.
    Snapshot take(VolumeRecord volume) throws IOException, InterruptedException {
        String label = "t" + Time.nanos();
        create(volume.name(), label);
        return new SnapshotIndex(ledger.catalog()).find(volume, label).orElseThrow(Move.Impossible::new);
    }

    /// The old replica must stay until the new one has the snapshot too.
    private void moveOnlyCopy() throws IOException, InterruptedException {
        VolumeRecord volume = operator.anyOrCreate(
                () -> volumes.freeVolumes().stream()
                        .filter(it -> it.replicas() == 1)
                        .toList(),
                () -> volumes.create(volumes.newName(), 1));
        volumes.write(volume);
        Snapshot _ = take(volume);
        volumes.write(volume);
        var _ = operator.call(
                VolumeCalls.MOVE, new VolumeCalls.Move(volume.name(), operator.any(volume.hosts()), null, null));
    }

    /// The hosts' transactions conflict, and each must still have its effect.
    private void limitAtOnce() throws IOException, InterruptedException {
        if (ledger.dataVolumes().size() < 2) {
            volumes.create(volumes.newName(), 2);
        }
        var _ = Task.map(ledger.dataVolumes(), it -> {
            limit(it.name(), 20L + operator.below(20), 0);
            return it;
        });
    }

    /// Returns a schedule for a volume, a guest or everything.
    ScheduleRequest anySchedule() throws IOException {
        String volume =
                operator.oneIn(4) ? null : operator.any(ledger.dataVolumes()).name();
        String guest = volume == null ? null : ledger.catalog().guestOf(volume).orElse(null);
        return new ScheduleRequest(guest == null ? volume : null, guest, 60, 2, 0, 0, 0, 0, "UTC", null);
    }

    private ScheduleCalls.Selection anySelection() throws IOException, InterruptedException {
        String kind = operator.any(List.of("snapshot", "backup"));
        Target target = operator.any(List.of(operator.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(kind))))
                .schedule()
                .target();
        return new ScheduleCalls.Selection(
                kind,
                target.type() == Target.Type.VOLUME ? target.name() : null,
                target.type() == Target.Type.GUEST ? target.name() : null);
    }

    void create(String label) throws IOException, InterruptedException {
        create(operator.any(ledger.dataVolumes()).name(), label);
    }

    private void create(String volume, String label) throws IOException, InterruptedException {
        String name = "@" + label;
        Optional<String> guest = ledger.catalog().guestOf(volume);
        List<String> names = guest.isPresent() || !operator.oneIn(4)
                ? List.of(guest.orElse(volume) + name)
                : Stream.of(volume, operator.any(ledger.dataVolumes()).name())
                        .distinct()
                        .map(it -> it + name)
                        .toList();
        SnapshotStatus[] taken = operator.call(
                SnapshotCalls.CREATE,
                new SnapshotCalls.Create(names, guest.isPresent(), guest.isPresent() && operator.oneIn(2), false));
        operator.expect(
                "the snapshots exist",
                catalog -> taken.length >= names.size()
                        && new SnapshotIndex(catalog)
                                        .all().stream()
                                                .filter(it -> it.id().equals(taken[0].id()))
                                                .count()
                                == taken.length);
    }

    /// Returns a snapshot, or all parts of the guest's snapshot to which it belongs.
    private List<Snapshot> parts(Snapshot snapshot) {
        return snapshot.guest() == null
                ? List.of(snapshot)
                : ledger.snapshots().stream()
                        .filter(it -> it.id().equals(snapshot.id()))
                        .toList();
    }

    private static String name(Snapshot snapshot) {
        return (snapshot.guest() == null ? snapshot.volume() : snapshot.guest().name()) + "@" + snapshot.id();
    }

    void limit(String volume, long count, long bytes) throws IOException, InterruptedException {
        SnapshotCalls.Usage usage = operator.call(SnapshotCalls.LIMIT, new SnapshotCalls.Limit(volume, count, bytes));
        Invariant.EFFECT.require(usage.limits().equals(new SnapshotLimits(count, bytes)), "the limits are %s", usage);
    }

    private void pin() throws IOException, InterruptedException {
        Snapshot snapshot = operator.any(ledger.snapshots());
        var _ = operator.call(SnapshotCalls.PIN, new SnapshotCalls.Delete(name(snapshot), snapshot.guest() != null));
        operator.expect("the snapshot is pinned", catalog -> isPinned(catalog, snapshot));
    }

    private static boolean isPinned(Catalog catalog, Snapshot snapshot) {
        return catalog.get("snapshot-pins/%s/%s/operator".formatted(snapshot.volumeId(), snapshot.id()))
                .isPresent();
    }

    void delete(Snapshot snapshot) throws IOException, InterruptedException {
        if (isPinned(ledger.catalog(), snapshot)) {
            var _ = operator.call(
                    SnapshotCalls.UNPIN, new SnapshotCalls.Delete(name(snapshot), snapshot.guest() != null));
        }
        List<Ledger.Entry> doomed = new ArrayList<>();
        for (Snapshot part : parts(snapshot)) {
            doomed.add(ledger.of(part));
        }
        ledger.delete(
                doomed,
                () -> operator.call(
                        SnapshotCalls.DELETE, new SnapshotCalls.Delete(name(snapshot), snapshot.guest() != null)));
    }

    /// A new replica copies its volume's snapshots, and a schedule or an operator may delete one meanwhile.
    private void deleteDuringCopy() throws IOException, InterruptedException {
        Snapshot snapshot = anyOfBlocks();
        VolumeRecord volume = ledger.view().volume(snapshot.volume());
        VolumeStatus _ = operator.call(
                VolumeCalls.MOVE, new VolumeCalls.Move(volume.name(), operator.any(volume.hosts()), null, null));
        Time.sleep(Duration.ofMillis(operator.below(10_000)));
        delete(snapshot);
    }

    void revert(Snapshot snapshot) throws IOException, InterruptedException {
        Map<Ledger.Entry, List<Set<Long>>> values = new LinkedHashMap<>();
        for (Snapshot part : parts(snapshot)) {
            values.put(ledger.volumeOf(part), ledger.of(part).values());
        }
        if (snapshot.guest() != null && !operator.oneIn(4)) {
            GuestMoves.stopIfPresent(operator, snapshot.guest().name());
        }
        Ledger.replace(
                values,
                () -> operator.call(
                        SnapshotCalls.REVERT,
                        new SnapshotCalls.Revert(name(snapshot), snapshot.guest() != null, false, null)));
    }

    /// A revert is hardly ever under way between two commands, so this shows that a rejection changes nothing.
    private void abandon() throws IOException, InterruptedException {
        Snapshot snapshot = anyOfBlocks();
        try {
            var _ = operator.call(
                    SnapshotCalls.REVERT,
                    new SnapshotCalls.Revert(name(snapshot), snapshot.guest() != null, true, null));
        } catch (QmpException e) {
            operator.log("rejected: %s", e.description());
        }
    }

    void cloneVolume() throws IOException, InterruptedException {
        Snapshot source = anyOfBlocks();
        String name = volumes.newName();
        ledger.expect(name, ledger.of(source).values());
        var _ = operator.call(
                VolumeCalls.CLONE,
                new VolumeCalls.CloneVolume(name, source.volume() + "@" + source.id(), null, null, null));
        volumes.expect(name, "the clone exists", _ -> true);
    }

    private void cloneGuest() throws IOException, InterruptedException {
        Snapshot source = operator.anyOrCreate(
                () -> ledger.snapshots().stream()
                        .filter(it -> it.guest() != null)
                        .toList(),
                () -> take(guests.diskOf(guests.anyGuest())));
        String name = operator.any(GuestMoves.NAMES.stream()
                .filter(it ->
                        operator.oneIn(8) || !GuestMoves.names(ledger.catalog()).contains(it))
                .toList());
        GuestSnapshot group = GuestSnapshot.of(ledger.catalog(), parts(source));
        Map<String, String> copies = group.guest().volumesOfCopy(name);
        for (Snapshot part : group.volumes()) {
            ledger.expect(
                    copies.getOrDefault(part.volume(), part.volume()),
                    ledger.of(part).values());
        }
        var _ = operator.call(GuestCalls.CLONE, new GuestCalls.CloneGuest(name, name(source)));
        operator.expect("the guest exists", catalog -> GuestMoves.names(catalog).contains(name));
    }
}
