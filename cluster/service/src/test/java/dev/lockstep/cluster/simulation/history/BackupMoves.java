package dev.lockstep.cluster.simulation.history;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Restorer;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.backup.BackupCalls;
import dev.lockstep.cluster.backup.ClusterRestore;
import dev.lockstep.cluster.backup.Destination;
import dev.lockstep.cluster.catalog.RecordJson;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleCalls;
import dev.lockstep.cluster.schedule.ScheduleRequest;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.simulation.SimulatedFileServer.Condition;
import dev.lockstep.cluster.simulation.SimulatedHost;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Stream;

/// Scheduled backups to a directory that all hosts share, their verification and their restore.
///
/// @param damaged the paths of the images that a move has damaged
record BackupMoves(Operator operator, Ledger ledger, SnapshotMoves snapshots, Faults faults, Set<String> damaged) {
    private static final long LONG_INTERVAL_SECONDS = 300 * 86_400;

    BackupMoves(Operator operator, SnapshotMoves snapshots, Faults faults) {
        this(operator, operator.ledger(), snapshots, faults, new HashSet<>());
    }

    List<Move> all() {
        return List.of(
                new Move("schedule backups", 2, () -> schedule(snapshots.anySchedule())),
                new Move("back up a change", 2, true, this::backUpChange),
                new Move("back up to a broken repository", 1, this::backUpInVain),
                new Move("restore", 5, true, this::restore),
                new Move("verify backups", 2, this::verify),
                new Move("damage a backup", 1, this::damage));
    }

    /// Takes a backup of a volume or of its guest, with a schedule that runs only on request.
    Target backUp(VolumeRecord volume) throws IOException, InterruptedException {
        String guest = ledger.catalog().guestOf(volume.name()).orElse(null);
        String name = guest == null ? volume.name() : null;
        schedule(new ScheduleRequest(name, guest, LONG_INTERVAL_SECONDS, 2, 0, 0, 0, 0, "UTC", null));
        Target subject = Target.of(name, guest);
        if (!Operator.within(10, () -> !runs(subject).requested())
                || runs(subject).failures() > 0) {
            throw new IOException("the backup has not completed");
        }
        return subject;
    }

    ScheduleStatus.Runs runs(Target subject) throws IOException, InterruptedException {
        return operator.any(Stream.of(operator.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(Schedule.BACKUP)))
                .flatMap(it -> it.runs().stream())
                .filter(it -> it.subject().equals(subject))
                .toList());
    }

    void request(VolumeRecord volume) throws IOException, InterruptedException {
        var _ = operator.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, volume.name(), null, false));
    }

    private void backUpChange() throws IOException, InterruptedException {
        VolumeRecord volume = snapshots.volumes().anyFree();
        Target _ = backUp(volume);
        snapshots.volumes().write(volume);
        request(volume);
        Time.sleep(Duration.ofSeconds(1));
    }

    /// The status must warn, even if the run never ends.
    private void backUpInVain() throws IOException, InterruptedException {
        var _ = faults.settle();
        VolumeRecord volume = snapshots.volumes().anyFree();
        Target _ = backUp(volume);
        faults.repository().setCondition(operator.any(List.of(Condition.FULL, Condition.HUNG)));
        request(volume);
        Invariant.TRUTH.require(
                Operator.within(
                        90,
                        () -> Stream.of(operator.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(Schedule.BACKUP)))
                                .anyMatch(it -> !it.notes().isEmpty())),
                "the repository is %s, and the status has no warning",
                faults.repository().condition());
        if (!operator.oneIn(4)) {
            faults.repairRepository();
        }
    }

    private Target anySubject() throws IOException, InterruptedException {
        return operator.anyOrCreate(this::subjects, () -> backUp(operator.any(ledger.dataVolumes())));
    }

    private void schedule(ScheduleRequest request) throws IOException, InterruptedException {
        String destination =
                RecordJson.text(new Destination(operator.site().shared().toString(), null, null));
        ScheduleStatus _ = operator.call(
                BackupCalls.SCHEDULE,
                new BackupCalls.SetSchedule(
                        request,
                        destination,
                        false,
                        false,
                        operator.oneIn(2) ? 90L : null,
                        null,
                        operator.oneIn(4),
                        0));
        var _ = operator.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.BACKUP, null, null, operator.oneIn(3)));
        Time.sleep(Duration.ofSeconds(operator.below(4)));
    }

    private void verify() throws IOException, InterruptedException {
        Target _ = anySubject();
        var _ = operator.call(ScheduleCalls.RUN, new ScheduleCalls.Run(Schedule.VERIFICATION, null, null, false));
        Time.sleep(Duration.ofSeconds(2));
        for (ScheduleStatus schedule : operator.call(ScheduleCalls.LIST, new ScheduleCalls.Listing(Schedule.BACKUP))) {
            for (ScheduleStatus.Runs runs : schedule.runs()) {
                for (int id : Objects.requireNonNull(runs.verification()).damagedBackups()) {
                    Invariant.TRUTH.require(
                            mayBeDamaged(location(runs.subject()), id),
                            "the intact backup %s is reported as damaged: %s",
                            id,
                            runs);
                }
            }
        }
    }

    /// Simulated replicas have no checksums, so a corrupted one returns its wrong block. A backup then really differs
    /// from the snapshot, if the verification reads another replica or follows the corruption or its repair.
    private boolean mayBeDamaged(Location location, int id) throws IOException {
        Manifest manifest = Repository.readManifest(location).only(it -> it.id() == id);
        // The status can be older than a prune.
        return manifest.backups().isEmpty()
                || manifest.allDisks()
                        .anyMatch(it ->
                                ledger.corrupted.contains(it.history()) || hasDamagedImage(location, manifest, it));
    }

    private boolean hasDamagedImage(Location location, Manifest manifest, Manifest.Disk disk) {
        return manifest.chain(disk.file()).stream().map(location::describe).anyMatch(damaged::contains);
    }

    private void damage() throws IOException, InterruptedException {
        Location location = location(anySubject());
        Path image = Path.of(location.describe(
                operator.any(Repository.readManifest(location).allDisks().toList())
                        .file()));
        byte[] bytes = Files.readAllBytes(image);
        bytes[bytes.length - 1]++;
        damaged.add(image.toString());
        Files.write(image, bytes);
    }

    /// Returns the volumes and guests that have a repository.
    private List<Target> subjects() throws IOException {
        if (faults.repository().condition() == Condition.HUNG) {
            throw new IOException("the repository hangs");
        }
        List<Target> subjects = new ArrayList<>();
        for (Target subject : Stream.concat(
                        VolumeMoves.NAMES.stream().map(Target::volume),
                        GuestMoves.NAMES.stream().map(Target::guest))
                .toList()) {
            if (Repository.exists(location(subject))) {
                subjects.add(subject);
            }
        }
        return subjects;
    }

    /// Reads every backup that has been kept. No host may be writing.
    void checkAll() throws IOException, InterruptedException {
        for (Target subject : subjects()) {
            try (Repository repository = Repository.open(location(subject), Repository.Access.READ, null)) {
                for (Manifest.Backup backup : repository.manifest().backups()) {
                    for (Manifest.Disk disk : backup.disks()) {
                        Optional<Ledger.Entry> source = ledger.source(disk.name(), backup.sourceId());
                        boolean intact = !hasDamagedImage(location(subject), repository.manifest(), disk);
                        if (intact && source.isPresent() && Ledger.holdsBlocks(disk.name())) {
                            BlockDevice restored = new MemoryDevice(disk.sizeBytes());
                            Restorer.restore(repository, disk, restored, false, _ -> {});
                            source.get()
                                    .contents
                                    .check(restored, "backup %d of %s".formatted(backup.id(), disk.name()));
                        }
                    }
                }
            }
        }
    }

    private void restore() throws IOException, InterruptedException {
        Target subject = anySubject();
        String name = subject.type() == Target.Type.GUEST || !operator.oneIn(3)
                ? subject.name()
                : operator.any(VolumeMoves.NAMES);
        VolumeRecord present = ledger.catalog().volumes().get(name);
        if (present != null && snapshots.volumes().freeVolumes().contains(present)) {
            snapshots.volumes().write(present);
        }
        restore(subject, name, _ -> {
            if (operator.oneIn(16)) {
                faults.breakRepository();
            }
        });
    }

    /// @param progress runs between the steps of the restore
    void restore(Target subject, String name, Consumer<String> progress) throws IOException, InterruptedException {
        boolean isGuest = subject.type() == Target.Type.GUEST;
        GuestMoves.stopIfPresent(operator, ledger.catalog().guestOf(name).orElse(name));
        try (Repository repository = Repository.open(location(subject), Repository.Access.READ, null)) {
            Manifest.Backup backup = operator.any(repository.manifest().backups());
            Map<Ledger.Entry, List<Set<Long>>> overwritten = new LinkedHashMap<>();
            for (Manifest.Disk disk : backup.disks()) {
                if (disk.history().startsWith(Manifest.Disk.MEDIUM)) {
                    continue;
                }
                String volume = isGuest ? disk.name() : name;
                List<Set<Long>> values = ledger.source(disk.name(), backup.sourceId())
                        .orElseThrow(Move.Impossible::new)
                        .values();
                ledger.expect(volume, values);
                VolumeRecord existing = ledger.catalog().volumes().get(volume);
                if (existing != null) {
                    overwritten.put(ledger.of(existing), values);
                }
            }
            SimulatedHost host = operator.runningHost();
            Ledger.replace(
                    overwritten,
                    () -> operator.run(host, "restore %s as %s".formatted(subject, name), client -> {
                        ClusterRestore restore =
                                new ClusterRestore(client, host.network(), repository, backup, true, progress);
                        if (isGuest) {
                            restore.guest(name);
                        } else {
                            restore.volume(backup.disks().getFirst(), name);
                        }
                    }));
        }
    }

    private Location location(Target subject) throws IOException {
        return Destination.of(Location.parse(operator.site().shared().toString(), null), subject);
    }
}
