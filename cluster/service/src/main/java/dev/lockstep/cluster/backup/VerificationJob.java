package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.Closer;
import dev.lockstep.block.copy.Comparison;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduledRun;
import dev.lockstep.cluster.schedule.Scheduler;
import dev.lockstep.cluster.snapshot.SnapshotHost;
import dev.lockstep.cluster.snapshot.SnapshotService;
import dev.lockstep.cluster.snapshot.record.Snapshot;
import dev.lockstep.cluster.snapshot.record.SnapshotIndex;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Stream;

/// Reads the backups of a volume or a guest back, and compares the newest with its snapshot. It runs beside backups.
///
/// Damage is a result, which [BackupHealth] keeps. A run fails, and is repeated, only if it could not check.
record VerificationJob(SnapshotHost host, SnapshotService snapshots, Destinations destinations)
        implements Scheduler.Job {
    private static final long RATE_DEFAULT = 32 << 20;
    private static final CopyOptions OPTIONS = CopyOptions.DEFAULT.withRequests(CopyOptions.REQUEST_BYTES_DEFAULT, 2);

    @Override
    public Instant run(ScheduledRun run) throws IOException, InterruptedException {
        try (Repository repository = destinations.of(run.schedule()).open(run.subject(), Repository.Access.READ);
                ReadPacer pacer = new ReadPacer(
                        () -> run.latestSchedule().number(Schedule.VERIFY_RATE, RATE_DEFAULT),
                        new ReadPacer.Budget())) {
            repository.filterReads(pacer::limit);
            OwnBackups own =
                    OwnBackups.of(repository.manifest(), host.store().view().catalog(), run.subject());
            Manifest.Backup newest = own.newest()
                    .orElseThrow(() ->
                            new IOException("the repository has no backup of it; run `lockstep backup schedule run`"));
            repository.verifyManifest();
            Verifier verifier = new Verifier(repository, Verifier.Depth.CHECKSUM);
            List<String> differing;
            try {
                // This comes first, because the next backup deletes the snapshot.
                differing = compare(run, repository, newest);
            } catch (IOException e) {
                if (own.assess(run, verifier, List.of()).contains(newest.id())) {
                    return Time.now();
                }
                throw new IOException(
                        "cannot compare backup %d with its snapshot: %s".formatted(newest.id(), e.getMessage()), e);
            }
            List<String> wrong = new ArrayList<>();
            for (String file : differing) {
                // An image with a wrong checksum counts as intact again once the operator has replaced it.
                if (verifier.damage(file) == null) {
                    wrong.add(file);
                }
            }
            if (!own.assess(run, verifier, wrong).contains(newest.id())) {
                run.update(it -> it.withVerified(newest.instant().toEpochMilli()));
            }
            return Time.now();
        }
    }

    /// Returns the images of a backup that differ from its snapshots. A snapshot that has been deleted is left out.
    private List<String> compare(ScheduledRun run, Repository repository, Manifest.Backup backup)
            throws IOException, InterruptedException {
        Contents _ = Contents.of(repository.attachments(backup));
        List<String> differing = new ArrayList<>();
        List<Snapshot> sources = sources(backup);
        try (Closer resources = new Closer();
                SnapshotService.Hold hold =
                        snapshots.holdWeakly(sources, "the verification of a backup on " + host.name())) {
            run.releaseAtEnd(hold::close);
            for (Snapshot source : sources) {
                for (Manifest.Disk disk : backup.disks()) {
                    if (disk.history().equals(source.volumeId())
                            && differs(
                                    disk,
                                    repository.openDisk(disk, resources),
                                    Gate.readOnly(resources.add(snapshots.open(source))))) {
                        differing.add(disk.file());
                    }
                }
            }
        } catch (IOException e) {
            if (sources(backup).size() >= sources.size()) {
                throw e;
            }
            return compare(run, repository, backup);
        }
        return differing;
    }

    private List<Snapshot> sources(Manifest.Backup backup) throws IOException, InterruptedException {
        return new SnapshotIndex(host.store().refresh().catalog())
                .all().stream()
                        .filter(it -> it.id().equals(SourceIds.snapshotId(backup)))
                        .toList();
    }

    /// Compares everything but the ranges that the backup lists as lost.
    private static boolean differs(Manifest.Disk disk, Gate copy, Gate source)
            throws IOException, InterruptedException {
        long start = 0;
        for (Manifest.Range gap : Stream.concat(
                        disk.lost().stream(), Stream.of(new Manifest.Range(disk.sizeBytes(), 1)))
                .toList()) {
            long length = gap.offset() - start;
            if (length > 0) {
                Comparison comparison = new Comparison(
                        Gate.readOnly(RawDevice.window(copy, start, length)),
                        Gate.readOnly(RawDevice.window(source, start, length)),
                        length,
                        OPTIONS);
                // A comparison ignores interrupts. It ends when its devices are closed.
                if (Task.onDisk(comparison::run).await().isPresent()) {
                    return true;
                }
            }
            start = gap.offset() + gap.length();
        }
        return false;
    }
}
