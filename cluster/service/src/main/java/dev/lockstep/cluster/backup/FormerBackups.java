package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduledRun;
import dev.lockstep.cluster.schedule.Target;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Instant;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Stream;

/// Applies a guest's retention to the backups that a volume had before it joined the guest. They form one series
/// with the guest's backups, although they are in another repository.
///
/// @param successors the guest's complete backups of the volume
/// @param verifier of the guest's repository
record FormerBackups(Schedule.Keep keep, List<Manifest.Backup> successors, Verifier verifier) implements Pruner.Policy {
    /// Prunes the repositories of a guest's volumes, as far as [ScheduledRun#formerKeptUntil] allows.
    ///
    /// @param current the repository that the run has written to
    static void prune(
            ScheduledRun run,
            Catalog catalog,
            Destination destination,
            Repository current,
            ReadPacer pacer,
            Consumer<String> log)
            throws IOException, InterruptedException {
        Verifier verifier = new Verifier(current, Verifier.Depth.CHECKSUM);
        for (String name : catalog.volumes().keySet()) {
            Target volume = Target.volume(name);
            Instant keptUntil = run.formerKeptUntil(name);
            if (!catalog.guestOf(name).map(Target::guest).equals(Optional.of(run.subject()))
                    || keptUntil.isAfter(Time.now())
                    || !Repository.exists(destination.locate(volume))
                    || Repository.readManifest(destination.locate(volume))
                            .backups()
                            .isEmpty()) {
                continue;
            }
            List<Manifest.Backup> successors = OwnBackups.of(current.manifest(), catalog, volume).list().stream()
                    .filter(it -> !run.health().damage().backups().contains(it.id())
                            && it.disks().stream().allMatch(disk -> disk.lost().isEmpty()))
                    .toList();
            try (Repository former = destination.open(volume, Repository.Access.PRUNE)) {
                former.filterReads(pacer::limit);
                new Pruner(
                                former,
                                OwnBackups.of(
                                                former.manifest()
                                                        .only(it -> it.instant().isAfter(keptUntil)),
                                                catalog,
                                                volume)
                                        .list()::contains,
                                it -> log.accept(volume + ": " + it))
                        .prune(new FormerBackups(run.schedule().keep(), successors, verifier));
            }
        }
    }

    @Override
    public List<Manifest.Backup> select(Manifest manifest, Predicate<Manifest.Disk> counted) {
        List<Manifest.Backup> kept = keep.select(
                Stream.concat(
                                manifest.backups().stream()
                                        .filter(it -> it.disks().stream().allMatch(counted)),
                                successors.stream())
                        .sorted(Comparator.comparing(Manifest.Backup::instant))
                        .toList(),
                Manifest.Backup::instant);
        return manifest.only(it -> it.pinned() || kept.contains(it)).backups();
    }

    @Override
    public void confirm(List<Manifest.Backup> selected) throws IOException, InterruptedException {
        for (Manifest.Backup successor : successors) {
            String damage = OwnBackups.damage(verifier, successor);
            if (damage != null) {
                throw new IOException("backup %d is damaged (%s), so the earlier backups of its volumes are kept"
                        .formatted(successor.id(), damage));
            }
        }
    }
}
