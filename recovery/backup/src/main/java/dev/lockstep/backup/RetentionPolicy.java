package dev.lockstep.backup;

import java.time.ZoneId;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Predicate;

/// Keeps the pinned backups, and those that a [Retention] selects. Each disk is counted separately, so that frequent
/// backups of one disk do not displace those of another.
///
/// @param forgotten the current names of the disks for which no backup is kept. Of several disks with one
///     name, the newest is not forgotten
public record RetentionPolicy(Retention retention, ZoneId zone, List<String> forgotten) implements Pruner.Policy {
    @Override
    public List<Manifest.Backup> select(Manifest manifest, Predicate<Manifest.Disk> counted) {
        Map<String, List<Manifest.Backup>> byDisk = new HashMap<>();
        for (Manifest.Backup backup : manifest.backups()) {
            backup.disks().stream()
                    .filter(counted.and(disk -> !disk.history().startsWith(Manifest.Disk.MEDIUM)))
                    .forEach(disk -> byDisk.computeIfAbsent(disk.history(), _ -> new ArrayList<>())
                            .add(backup));
        }
        for (String name : forgotten) {
            List<Manifest.Disk> named = manifest.heads().stream()
                    .filter(head -> head.name().equals(name))
                    .toList();
            named.stream().skip(named.size() > 1 ? 1 : 0).forEach(head -> byDisk.remove(head.history()));
        }
        Set<Manifest.Backup> kept = new HashSet<>();
        byDisk.values().forEach(series -> kept.addAll(retention.select(series, Manifest.Backup::instant, zone)));
        return manifest.backups().stream()
                .filter(backup -> backup.pinned() || kept.contains(backup))
                .toList();
    }
}
