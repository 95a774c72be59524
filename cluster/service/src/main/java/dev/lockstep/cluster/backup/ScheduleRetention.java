package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Pruner;
import dev.lockstep.backup.RetentionPolicy;
import dev.lockstep.cluster.schedule.Schedule;
import java.time.Instant;
import java.time.ZoneId;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.function.Predicate;

/// Applies a schedule's retention to the cluster's [OwnBackups].
///
/// After `--take-over`, the other backups that existed then count as earlier backups of the same series.
///
/// @param damaged the IDs of the backups that are known to be damaged. They displace no intact one
/// @param keptUntil the time up to which backups are left alone
record ScheduleRetention(Schedule schedule, List<Manifest.Backup> own, List<Integer> damaged, Instant keptUntil)
        implements Pruner.Policy {
    /// The key of the setting with the time of `--take-over`, in seconds since the epoch.
    static final String TAKE_OVER = "take-over";

    /// Whether the schedule may remove a backup.
    boolean manages(Manifest.Backup backup) {
        return backup.instant().isAfter(keptUntil)
                && (own.contains(backup) || backup.instant().getEpochSecond() <= schedule.number(TAKE_OVER, -1));
    }

    @Override
    public boolean isDamaged(Manifest.Backup backup) {
        return damaged.contains(backup.id());
    }

    @Override
    public List<Manifest.Backup> select(Manifest manifest, Predicate<Manifest.Disk> counted) {

        RetentionPolicy byDisk = new RetentionPolicy(
                schedule.keep().retention(), ZoneId.of(schedule.keep().zone()), List.of());
        Set<Manifest.Backup> kept = new HashSet<>();
        for (Predicate<Manifest.Disk> rule : List.of(
                counted,
                counted.and(it -> !damaged.contains(manifest.backupOf(it).id())))) {
            byDisk.select(manifest, rule).stream()
                    .filter(it -> own.stream().anyMatch(mine -> mine.id() == it.id()))
                    .forEach(kept::add);
            kept.addAll(schedule.keep()
                    .select(
                            manifest.backups().stream()
                                    .filter(it -> it.disks().stream().allMatch(rule))
                                    .toList(),
                            Manifest.Backup::instant));
        }
        return manifest.backups().stream()
                .filter(it -> it.pinned() || kept.contains(it))
                .toList();
    }
}
