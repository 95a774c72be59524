package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.RepositoryBusyException;
import dev.lockstep.backup.SnapshotBackup;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.guest.domain.Definition;
import dev.lockstep.cluster.guest.snapshot.GuestSnapshot;
import dev.lockstep.cluster.schedule.BackupHealth;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduledRun;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.cluster.schedule.SnapshotSchedules;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotGroup;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One scheduled backup of a volume or a guest, and the pruning after it. The repository's lock excludes a run
/// on another host.
///
/// @param budgets by the schedule's target, so that its runs on this host share its rate
record BackupJob(
        SnapshotHost host,
        SnapshotService snapshots,
        SnapshotSchedules scheduled,
        Destinations destinations,
        Map<Target, ReadPacer.Budget> budgets)
        implements Scheduler.Job {
    /// The key of a schedule's setting with the ID of its [Destination].
    static final String DESTINATION = "destination";

    /// The cluster size of a backup's images.
    private static final int CLUSTER_BYTES = 64 << 10;

    /// How many runs in a row must be unable to prune before that needs attention.
    private static final int POSTPONED_PRUNES_REPORTED = 3;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    @Override
    public Instant run(ScheduledRun run) throws IOException, InterruptedException {
        Consumer<String> log = message -> LOG.info("backup of {}: {}", run.subject(), message);
        Destination destination = destinations.of(run.schedule());
        BackupHealth before = run.health();
        Result result;
        try {
            result = backUp(run, destination, before, log);
        } catch (IOException e) {
            if (FileErrors.isLackOfSpace(e) && mayPruneEarlier(run, destination)) {
                // An earlier prune may have left its work, and only a prune lets the next attempt succeed.
                Pruning _ = prune(run, destination, log);
            }
            throw e;
        }
        Pruning pruning = result.needsEarlier()
                ? new Pruning("no backup is pruned until then, because an earlier one has that image", 0)
                : prune(run, destination, log);
        if (run.health().damage().backups().contains(result.id())) {
            // The new backup builds on a damaged image. The alert outlasts this run, so that the operator sees it.
            result =
                    backUp(run, destination, before.withFullRequest(run.health().fullRequest()), log);
        }
        String warning = Stream.concat(result.losses().stream(), Stream.ofNullable(pruning.warning()))
                .collect(Collectors.joining("; "));
        run.update(it -> it.withWarning(warning.isEmpty() ? null : warning, pruning.postponed()));
        return result.time();
    }

    /// Whether the run that took the newest backup was allowed to prune.
    private boolean mayPruneEarlier(ScheduledRun run, Destination destination) {
        try (Repository repository = destination.open(run.subject(), Repository.Access.READ)) {
            Manifest manifest = repository.manifest();
            return OwnBackups.of(manifest, host.store().view().catalog(), run.subject())
                    .newest()
                    .filter(it -> !describe(manifest, it, it.instant(), null).needsEarlier())
                    .isPresent();
        } catch (IOException _) {
            return false;
        }
    }

    /// What a prune has left undone.
    ///
    /// @param postponed see [BackupHealth#postponedPrunes]
    private record Pruning(@Nullable String warning, int postponed) {
        static final Pruning COMPLETE = new Pruning(null, 0);

        static Pruning postpone(ScheduledRun run) {
            int count = run.health().postponedPrunes() + 1;
            return new Pruning(
                    count < POSTPONED_PRUNES_REPORTED
                            ? null
                            : "the last %d runs could not prune, because a verification or another command was using the repository; end that command, or raise --verify-rate with `lockstep backup schedule set`"
                                    .formatted(count),
                    count);
        }
    }

    /// A complete backup.
    ///
    /// @param losses describes a failed freeze, the blocks that its snapshot lacked, and missing ISO images
    /// @param needsEarlier whether an earlier backup has such an image, and so may have its last copy
    private record Result(int id, Instant time, List<String> losses, boolean needsEarlier) {}

    private Result describe(Manifest manifest, Manifest.Backup backup, Instant time, @Nullable String freezeError) {
        SnapshotIndex index = new SnapshotIndex(host.store().view().catalog());
        List<VolumeRecord> media = index.all().stream()
                .filter(it -> it.id().equals(SourceIds.snapshotId(backup)))
                .flatMap(it -> GuestSnapshot.definition(index.catalog(), it).stream())
                .limit(1)
                .flatMap(it -> it.readOnlyVolumes(index.catalog()).stream())
                .filter(medium ->
                        backup.disks().stream().noneMatch(it -> it.name().equals(medium.name())))
                .toList();
        Stream<String> omitted = media.stream()
                .map(medium ->
                        "backup %d lacks the ISO image %s, which was unavailable or damaged; repair that volume or eject the image, and run the backup again"
                                .formatted(backup.id(), medium.name()));
        Stream<String> lost = backup.disks().stream().flatMap(it -> Stream.ofNullable(manifest.loss(it)));
        Stream<String> unfrozen = SourceIds.hasFailedFreeze(backup)
                ? Stream.of("backup %d is only crash-consistent: %s"
                        .formatted(
                                backup.id(),
                                Objects.requireNonNullElse(freezeError, "the freeze has failed; run the backup again")))
                : Stream.empty();
        boolean needsEarlier = media.stream().anyMatch(it -> manifest.head(MediaBackup.history(it)) != null);
        return new Result(
                backup.id(),
                time,
                Stream.concat(unfrozen, Stream.concat(lost, omitted)).toList(),
                needsEarlier);
    }

    private Result backUp(ScheduledRun run, Destination destination, BackupHealth before, Consumer<String> log)
            throws IOException, InterruptedException {
        Target subject = run.subject();
        boolean full = before.fullRequest() != null;
        try (Repository repository = destination.open(subject, Repository.Access.CREATE)) {
            Catalog catalog = host.store().view().catalog();
            OwnBackups own = OwnBackups.of(repository.manifest(), catalog, subject);
            run.update(own::withoutRemoved);
            Optional<Manifest.Backup> last = own.newest();
            String base = last.map(SourceIds::snapshotId).orElse(null);
            deleteSnapshots(run, base);
            Optional<Instant> attempt = last.flatMap(backup -> new SnapshotIndex(catalog)
                    .all().stream()
                            .filter(it -> it.id().equals(SourceIds.snapshotId(backup)))
                            .map(Snapshot::time)
                            .filter(run::continues)
                            .findFirst());
            if (attempt.isPresent() && !full) {
                run.update(it -> it.backedUp(last.orElseThrow().instant().toEpochMilli(), before));
                return describe(repository.manifest(), last.orElseThrow(), attempt.get(), null);
            }
            String name = "backup-" + Names.randomId().substring(0, 8);
            SnapshotGroup group = scheduled.take(run, name, Snapshot.Owner.BACKUP);
            try {
                Manifest.Backup backup = write(run, group, full ? null : last.orElse(null), repository, log);
                base = group.id();
                log.accept("backup %d is complete".formatted(backup.id()));
                run.update(it -> it.backedUp(backup.instant().toEpochMilli(), before));
                return describe(repository.manifest(), backup, Time.now(), group.freezeError());
            } finally {
                deleteSnapshots(run, base);
            }
        }
    }

    /// Applies the retention. It never fails the run, whose backup is complete.
    private Pruning prune(ScheduledRun run, Destination destination, Consumer<String> log) throws InterruptedException {
        Catalog catalog = host.store().view().catalog();
        try (Repository repository = destination.open(run.subject(), Repository.Access.PRUNE);
                ReadPacer pacer = pacer(run)) {
            repository.filterReads(pacer::limit);
            try {
                ScheduleRetention retention = new ScheduleRetention(
                        run.schedule(),
                        OwnBackups.of(repository.manifest(), catalog, run.subject())
                                .list(),
                        run.health().damage().backups(),
                        run.keptUntil());
                Pruner pruner = new Pruner(repository, retention::manages, log);
                pruner.prune(retention);
                FormerBackups.prune(run, catalog, destination, repository, pacer, log);
                return pruner.isPostponed() ? Pruning.postpone(run) : Pruning.COMPLETE;
            } catch (RepositoryBusyException e) {
                throw e;
            } catch (IOException e) {
                log.accept(Objects.toString(e.getMessage()));
                // Damage has an alert of its own, which ends although the damaged backups are kept.
                if (e instanceof Pruner.ReclaimException
                        || OwnBackups.of(repository.manifest(), catalog, run.subject())
                                .assess(run, new Verifier(repository, Verifier.Depth.CHECKSUM), List.of())
                                .isEmpty()) {
                    throw e;
                }
            }
        } catch (RepositoryBusyException e) {
            log.accept("pruning is left to the next run: " + e.getMessage());
            return Pruning.postpone(run);
        } catch (IOException e) {
            return new Pruning(
                    "the last one is complete, but pruning has failed on %s: %s".formatted(host.name(), e.getMessage()),
                    0);
        }
        return Pruning.COMPLETE;
    }

    private ReadPacer pacer(ScheduledRun run) {
        return new ReadPacer(
                () -> run.latestSchedule().number(Schedule.RATE, 0),
                budgets.computeIfAbsent(run.schedule().target(), _ -> new ReadPacer.Budget()));
    }

    private Manifest.Backup write(
            ScheduledRun run,
            SnapshotGroup group,
            Manifest.@Nullable Backup base,
            Repository repository,
            Consumer<String> log)
            throws IOException, InterruptedException {
        try (SnapshotService.Hold hold = snapshots.hold(group.volumes(), "a backup on " + host.name());
                Closer devices = new Closer();
                ReadPacer pacer = pacer(run)) {
            run.releaseAtEnd(hold::close);
            SnapshotIndex index = new SnapshotIndex(host.store().view().catalog());
            List<SnapshotBackup.Disk> disks = new ArrayList<>();
            List<VolumeRecord> volumes = new ArrayList<>();
            for (Snapshot snapshot : group.volumes()) {
                VolumeRecord volume = index.requireVolume(snapshot);
                volumes.add(volume);
                Optional<Snapshot> older =
                        Optional.ofNullable(base).map(SourceIds::snapshotId).flatMap(id -> index.find(volume, id));
                disks.add(new SnapshotBackup.Disk(
                        volume.name(),
                        volume.id(),
                        volume.id() + "@" + index.catalog().clusterId(),
                        pacer.limit(devices.add(snapshots.open(snapshot))),
                        base == null ? null : base.sourceId(),
                        older.isEmpty() ? null : changes(older.get(), snapshot, log)));
            }
            Definition guest = run.subject().type() == Target.Type.GUEST
                    ? GuestSnapshot.of(index.catalog(), group.volumes()).guest()
                    : null;
            if (guest != null) {
                MediaBackup media = new MediaBackup(host, repository, devices, pacer, log);
                for (VolumeRecord medium : guest.readOnlyVolumes(index.catalog())) {
                    media.prepare(medium, base == null).ifPresent(disk -> {
                        volumes.add(medium);
                        disks.add(disk);
                    });
                }
            }
            return new SnapshotBackup(
                            SourceIds.of(group),
                            group.time(),
                            disks,
                            Contents.of(index.catalog(), volumes, guest).toAttachments(),
                            run.schedule().settings().containsKey(Schedule.COMPRESS))
                    .writeTo(repository, log::accept);
        }
    }

    /// Returns null if no host has both snapshots, so that the backup is full.
    private SnapshotBackup.@Nullable Changes changes(Snapshot older, Snapshot newer, Consumer<String> log)
            throws InterruptedException {
        ClusterBitmap changed = new ClusterBitmap(Math.ceilDiv(newer.sizeBytes(), CLUSTER_BYTES));
        try {
            snapshots.changes(older, newer, (offset, length) -> {
                long _ = changed.set(offset / CLUSTER_BYTES, Math.ceilDiv(offset + length, CLUSTER_BYTES));
            });
        } catch (IOException e) {
            log.accept(Objects.toString(e.getMessage()));
            return null;
        }
        return offset -> {
            long first = changed.nextSet(offset / CLUSTER_BYTES);
            long count = first == changed.size() ? 0 : changed.nextClear(first) - first;
            return count == 0
                    ? List.of()
                    : List.of(Extent.of(first * CLUSTER_BYTES, count * CLUSTER_BYTES, Extent.Kind.DATA));
        };
    }

    /// Deletes the backups' snapshots of a volume or a guest, except one. A failure leaves them to the next run.
    private void deleteSnapshots(ScheduledRun run, @Nullable String keptId) throws InterruptedException {
        Target subject = run.subject();
        try {
            ClusterView view = host.store().refresh();
            if (!run.isCurrent(view)) {
                // The snapshot of its successor is the base of the next increment.
                return;
            }
            snapshots.delete(unpinned(view).stream()
                    .filter(it -> subjectOf(it).equals(subject) && !it.id().equals(keptId))
                    .toList());
        } catch (IOException e) {
            LOG.warn("backup of {}: cannot delete its older snapshots: {}", subject, e.getMessage());
        }
    }

    /// Returns the backups' snapshots that nothing uses at present.
    static List<Snapshot> unpinned(ClusterView view) {
        return new SnapshotIndex(view.catalog())
                .all().stream()
                        .filter(it -> it.owner() == Snapshot.Owner.BACKUP
                                && SnapshotIndex.holders(view, it).isEmpty())
                        .toList();
    }

    static Target subjectOf(Snapshot snapshot) {
        return snapshot.guest() == null
                ? Target.volume(snapshot.volume())
                : Target.guest(snapshot.guest().name());
    }
}
