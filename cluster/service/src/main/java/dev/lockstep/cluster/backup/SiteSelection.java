package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// Chooses one scheduled backup for each guest and volume of a location, all from one cluster.
///
/// @param excluded the [labels][Item#label] of the repositories to leave out
/// @param at accepts the backups that are old enough; null for the newest, or the one that has been restored already
/// @param origin the ID of the cluster whose backups are wanted; null if there must be only one
public record SiteSelection(
        Location location,
        List<String> excluded,
        @Nullable Predicate<Manifest.Backup> at,
        @Nullable String origin) {
    /// A backup to restore.
    record Item(Location repository, Manifest.Backup backup) {
        /// Returns `guests/NAME` or `volumes/NAME`.
        String label() {
            return SiteSelection.label(repository);
        }

        boolean isGuest() {
            return label().startsWith("guests/");
        }

        /// Returns the ID of each volume by its name, without the ISO images that guests share.
        Map<String, String> volumes() {
            return backup.disks().stream()
                    .filter(it -> !it.history().startsWith(Manifest.Disk.MEDIUM))
                    .collect(Collectors.toMap(Manifest.Disk::name, Manifest.Disk::history));
        }

        boolean isAmong(Map<String, String> volumes) {
            return volumes.entrySet().containsAll(volumes().entrySet());
        }
    }

    private static String label(Location repository) {
        return repository.toString().replaceFirst(".*/((guests|volumes)/[^/]+)/*$", "$1");
    }

    /// Returns backups that have no volume in common.
    ///
    /// @param failures receives why a repository cannot be restored, by its label
    /// @param report receives what is left out
    List<Item> choose(ClusterStatus cluster, Map<String, String> failures, Consumer<String> report) throws IOException {
        Map<Location, Manifest> manifests = read(failures);
        Origins origins = new Origins(List.copyOf(manifests.values()), cluster);
        String source = origin != null ? origin : onlyOrigin(manifests, origins, cluster);
        List<Item> items = new ArrayList<>();
        manifests.forEach((repository, manifest) -> {
            List<Manifest.Backup> matching = manifest.backups().stream()
                    .filter(it -> it.sourceId() != null && origins.of(it).equals(source))
                    .filter(it -> at == null || at.test(it))
                    .toList();
            if (!matching.isEmpty()) {
                Manifest.Backup newest = matching.getLast();
                Manifest.Backup backup = matching.stream()
                        .filter(it -> at == null && isRestored(SettingsRestore.source(manifest, it), cluster))
                        .findFirst()
                        .orElse(newest);
                if (backup.id() != newest.id()) {
                    report.accept("warning: %s has a newer backup of %s than the one that is restored"
                            .formatted(label(repository), newest.localTime()));
                }
                items.add(new Item(repository, backup));
            } else if (!manifest.backups().isEmpty()) {
                report.accept("%s: left out, because it has no scheduled backup of the cluster %s up to that time"
                        .formatted(label(repository), source));
            }
        });
        if (items.isEmpty() && failures.isEmpty()) {
            throw new IOException(
                    "%s has no scheduled backup that matches; see `lockstep backup list`".formatted(location));
        }
        return withoutDuplicates(items, failures, report);
    }

    private static boolean isRestored(String source, ClusterStatus cluster) {
        return cluster.volumes().stream()
                .anyMatch(it -> it.restored() != null && it.restored().backup().equals(source));
    }

    private Map<Location, Manifest> read(Map<String, String> failures) throws IOException {
        Map<Location, Manifest> manifests = new LinkedHashMap<>();
        List<Location> repositories = new ArrayList<>(location.repositories());
        for (String label : excluded.stream().distinct().toList()) {
            if (!repositories.removeIf(it -> label(it).equals(label))) {
                throw new IOException("cannot exclude %s: %s has no such repository. Write guests/NAME or volumes/NAME"
                        .formatted(label, location));
            }
        }
        for (Location repository : repositories) {
            try {
                manifests.put(repository, Repository.readManifest(repository));
            } catch (IOException e) {
                if (repositories.equals(List.of(location))) {
                    throw e;
                }
                failures.put(label(repository), FileErrors.describe(e));
            }
        }
        return manifests;
    }

    /// The backups of present volumes do not count, because a schedule may have taken them since an interruption.
    private String onlyOrigin(Map<Location, Manifest> manifests, Origins origins, ClusterStatus cluster)
            throws IOException {
        List<String> present = cluster.volumes().stream().map(VolumeStatus::id).toList();
        List<String> found = manifests.values().stream()
                .flatMap(it -> it.backups().stream())
                .filter(it -> it.sourceId() != null
                        && it.disks().stream().noneMatch(disk -> present.contains(disk.history())))
                .map(origins::of)
                .distinct()
                .toList();
        if (found.size() > 1) {
            throw new IOException(
                    "cannot restore %s: several clusters have backups there. Pass --from-cluster with one of %s"
                            .formatted(location, String.join(", ", found)));
        }
        return found.isEmpty() ? cluster.id() : found.getFirst();
    }

    /// Gives each name to the last volume that had it. That volume goes to the newest guest that has it, so that a
    /// guest's disks are of one instant.
    private static List<Item> withoutDuplicates(
            List<Item> items, Map<String, String> failures, Consumer<String> report) {
        Map<String, String> latest = new HashMap<>();
        items.sort(Comparator.comparing(it -> it.backup().instant()));
        items.forEach(it -> latest.putAll(it.volumes()));
        items.sort(Comparator.comparing((Item it) -> it.isGuest() && it.isAmong(latest))
                .thenComparing(it -> it.backup().instant())
                .reversed());
        Map<String, Item> owners = new HashMap<>();
        List<Item> chosen = new ArrayList<>();
        for (Item item : items) {
            List<String> taken =
                    item.volumes().keySet().stream().filter(owners::containsKey).toList();
            Item owner = taken.isEmpty() ? null : owners.get(taken.getFirst());
            if (owner == null) {
                item.volumes().keySet().forEach(it -> owners.put(it, item));
                chosen.add(item);
            } else if (item.isGuest() && !item.isAmong(owner.volumes())) {
                failures.put(
                        item.label(),
                        "its volume %s now belongs to %s. Pass --exclude, or restore it alone under another name"
                                .formatted(taken.getFirst(), owner.label()));
            } else if (item.backup().instant().isAfter(owner.backup().instant())) {
                report.accept(
                        "warning: %s is restored with %s; for its newer backup of %s, then restore it alone with --force"
                                .formatted(
                                        item.label(),
                                        owner.label(),
                                        item.backup().localTime()));
            } else {
                report.accept("%s: restored with %s".formatted(item.label(), owner.label()));
            }
        }
        return chosen;
    }
}
