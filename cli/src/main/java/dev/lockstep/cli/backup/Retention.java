package dev.lockstep.cli.backup;

import java.time.DayOfWeek;
import java.time.LocalDate;
import java.time.YearMonth;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.function.Predicate;

/// Which backups `prune` keeps: those that any rule selects.
///
/// @param last how many of the newest backups
/// @param daily for how many of the latest days that have a backup the newest one is kept; likewise `weekly` and
/// `monthly`
/// @param zone the time zone of days, weeks (from Monday) and months
/// @param forgotten the current names of the disks for which no backup is kept
record Retention(int last, int daily, int weekly, int monthly, ZoneId zone, List<String> forgotten)
        implements Pruner.Policy {
    /// Returns the backups to keep, oldest first, including the pinned ones. Each disk is counted separately, so that
    /// frequent backups of one disk do not displace those of another. Backups are ordered by ID, not by time,
    /// so the latest one is kept even if the clock has stepped back.
    @Override
    public List<Manifest.Backup> select(Manifest manifest, Predicate<Manifest.Disk> counted) {
        List<Manifest.Backup> backups = manifest.backups();
        Map<String, List<Manifest.Backup>> byDisk = new HashMap<>();
        for (Manifest.Backup backup : backups.reversed()) {
            backup.disks().stream()
                    .filter(counted)
                    .forEach(disk -> byDisk.computeIfAbsent(disk.history(), _ -> new ArrayList<>())
                            .add(backup));
        }
        manifest.heads().stream()
                .filter(head -> forgotten.contains(head.name()))
                .forEach(head -> byDisk.remove(head.history()));
        Set<Manifest.Backup> kept = new HashSet<>();
        for (List<Manifest.Backup> newestFirst : byDisk.values()) {
            keep(newestFirst, last, Manifest.Backup::id, kept);
            keep(newestFirst, daily, this::day, kept);
            keep(newestFirst, weekly, backup -> day(backup).with(DayOfWeek.MONDAY), kept);
            keep(newestFirst, monthly, backup -> YearMonth.from(day(backup)), kept);
        }
        return backups.stream()
                .filter(backup -> backup.pinned() || kept.contains(backup))
                .toList();
    }

    private LocalDate day(Manifest.Backup backup) {
        return LocalDate.ofInstant(backup.instant(), zone);
    }

    private static void keep(
            List<Manifest.Backup> newestFirst,
            int count,
            Function<Manifest.Backup, Object> period,
            Set<Manifest.Backup> kept) {
        Set<Object> periods = new HashSet<>();
        for (Manifest.Backup backup : newestFirst) {
            if (periods.size() < count && periods.add(period.apply(backup))) {
                kept.add(backup);
            }
        }
    }
}
