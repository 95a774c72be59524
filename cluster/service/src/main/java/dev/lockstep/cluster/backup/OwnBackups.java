package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Verifier;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.schedule.BackupHealth;
import dev.lockstep.cluster.schedule.ScheduledRun;
import dev.lockstep.cluster.schedule.Target;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The backups in a repository that were taken of a present volume, or of the present volumes of a guest.
///
/// A repository is found by a name. It can also hold the backups of another cluster, and those of a deleted volume. A
/// volume's random ID, which is the history of its disk, distinguishes them.
record OwnBackups(Manifest manifest, List<Manifest.Backup> list) {
    static OwnBackups of(Manifest manifest, Catalog catalog, Target subject) {
        Set<String> ids = catalog.volumes().values().stream()
                .filter(it -> subject.includes(catalog, it.name()))
                .map(VolumeRecord::id)
                .collect(Collectors.toSet());
        return new OwnBackups(
                manifest,
                manifest.backups().stream()
                        .filter(backup -> backup.disks().stream().anyMatch(it -> ids.contains(it.history())))
                        .toList());
    }

    Optional<Manifest.Backup> newest() {
        return list.reversed().stream().findFirst();
    }

    /// Forgets what is known about backups that no longer exist. A new repository uses their IDs and file names again.
    BackupHealth withoutRemoved(BackupHealth health) {
        BackupHealth.Damage known = health.damage();
        return health.withVerified(list.isEmpty() ? 0 : health.verifiedMs())
                .withDamage(new BackupHealth.Damage(
                        known.alert(),
                        list.stream()
                                .map(Manifest.Backup::id)
                                .filter(known.backups()::contains)
                                .toList(),
                        known.differing().stream()
                                .filter(manifest.images()::containsKey)
                                .toList()));
    }

    /// Returns the time of the newest backup that has none of these IDs, in milliseconds since the epoch; 0 for none.
    long newestMsExcept(Set<Integer> ids) {
        return list.reversed().stream()
                .filter(it -> !ids.contains(it.id()))
                .mapToLong(it -> it.instant().toEpochMilli())
                .findFirst()
                .orElse(0);
    }

    /// Returns what is wrong with a backup, or null.
    static @Nullable String damage(Verifier verifier, Manifest.Backup backup) throws IOException, InterruptedException {
        for (String file : backup.files()) {
            String damage = verifier.damage(file);
            if (damage != null) {
                return damage;
            }
        }
        return null;
    }

    /// Checks the backups, and stores the result. Damage that was not known needs attention, and makes the next backup
    /// full.
    ///
    /// @param differing the images that have just been found to differ from their snapshot
    /// @return the IDs of the damaged backups
    Set<Integer> assess(ScheduledRun run, Verifier verifier, List<String> differing)
            throws IOException, InterruptedException {
        List<String> wrong = Stream.concat(run.health().damage().differing().stream(), differing.stream())
                .filter(manifest.images()::containsKey)
                .distinct()
                .toList();
        Map<Integer, String> causes = new HashMap<>();
        for (Manifest.Backup backup : list) {
            Optional.ofNullable(damage(verifier, backup))
                    .or(() -> backup.files().stream()
                            .flatMap(it -> manifest.chain(it).stream())
                            .filter(wrong::contains)
                            .findFirst()
                            .map(it -> it + " differs from the snapshot that it was copied from"))
                    .ifPresent(it -> causes.put(backup.id(), it));
        }
        List<Integer> ids = causes.keySet().stream().sorted().toList();
        run.update(health -> {
            Optional<String> alert = ids.reversed().stream()
                    .filter(it -> !health.damage().backups().contains(it))
                    .findFirst()
                    .map(it ->
                            "backup %d is damaged (%s); check the repository's storage. A full backup starts a new chain"
                                    .formatted(it, causes.get(it)));
            boolean lostVerified = list.stream()
                    .anyMatch(it -> ids.contains(it.id()) && it.instant().toEpochMilli() == health.verifiedMs());
            return health.withDamage(new BackupHealth.Damage(
                            alert.orElse(ids.isEmpty() ? null : health.damage().alert()), ids, wrong))
                    .withFullRequest(alert.isPresent() ? Names.randomId() : health.fullRequest())
                    .withVerified(lostVerified ? 0 : health.verifiedMs())
                    .found(newestMsExcept(causes.keySet()), health.absence());
        });
        return causes.keySet();
    }
}
