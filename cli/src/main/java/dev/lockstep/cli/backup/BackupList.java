package dev.lockstep.cli.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.block.text.Sizes;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.backup.SourceIds;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.time.Instant;
import java.time.LocalDate;
import java.time.LocalDateTime;
import java.time.OffsetDateTime;
import java.time.ZoneId;
import java.time.format.DateTimeParseException;
import java.time.zone.ZoneOffsetTransition;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.node.ArrayNode;

/// Prints a repository's backups, and finds the one that `--at` and `--disk` select.
final class BackupList {
    static final String AT_HELP =
            "A backup's ID, or the newest backup up to a time: 2026-03-01 (the end of that day), 2026-03-01T14:30 or 2026-03-01T13:30:00Z. Default: the latest backup.";

    private static final String ID = "[0-9]{1,9}";

    /// A backup that was selected without a lock on its repository.
    record Match(Location repository, Manifest.Backup backup) {
        /// Returns the backup as the open repository lists it, and throws if it has been removed.
        Manifest.Backup in(Repository opened) throws IOException {
            return select(opened.manifest(), Integer.toString(backup.id()), null);
        }
    }

    private BackupList() {}

    static boolean isId(@Nullable String at) {
        return at != null && at.matches(ID);
    }

    static String type(Manifest.Image image) {
        return image.backing() == null ? "full" : "incremental";
    }

    static String table(Manifest manifest) {
        String row = "%-5s %-25s %-11s %10s %10s  %s%n";
        boolean shared = manifest.allDisks()
                        .map(Manifest.Disk::cluster)
                        .filter(Objects::nonNull)
                        .distinct()
                        .count()
                > 1;
        StringBuilder table = new StringBuilder(row.formatted("ID", "TIME", "TYPE", "SIZE", "STORED", "DISK"));
        for (Manifest.Backup backup : manifest.backups()) {
            for (Manifest.Disk disk : backup.disks()) {
                Manifest.Image image = manifest.image(disk.file());
                table.append(row.formatted(
                        backup.id(),
                        backup.localTime(),
                        type(image),
                        Sizes.human(disk.sizeBytes()),
                        Sizes.human(image.bytes()),
                        disk.name()
                                + (backup.pinned() ? " (pinned)" : "")
                                + SourceIds.label(backup)
                                + (disk.lost().isEmpty()
                                        ? ""
                                        : " (incomplete, %s lost)".formatted(Sizes.human(disk.lostBytes())))
                                + (shared && disk.cluster() != null ? " (cluster %s)".formatted(disk.cluster()) : "")));
            }
        }
        return table.toString();
    }

    static ArrayNode json(Location repository, Manifest manifest) {
        ArrayNode all = Json.array();
        for (Manifest.Backup backup : manifest.backups()) {
            ArrayNode disks = all.addObject()
                    .put("id", backup.id())
                    .put("time", backup.time())
                    .put("pinned", backup.pinned())
                    .put("freezeFailed", SourceIds.hasFailedFreeze(backup))
                    .put("repo", repository.toString())
                    .putArray("disks");
            for (Manifest.Disk disk : backup.disks()) {
                Manifest.Image image = manifest.image(disk.file());
                ArrayNode lost = disks.addObject()
                        .put("name", disk.name())
                        .put("type", type(image))
                        .put("sizeBytes", disk.sizeBytes())
                        .put("storedBytes", image.bytes())
                        .put("file", disk.file())
                        .put("backingFile", image.backing())
                        .put("sha256", image.chunked() ? null : image.sha256())
                        .put("chunkedSha256", image.chunked() ? image.sha256() : null)
                        .put("source", identity(disk))
                        .put("compressed", image.compressed())
                        .put("encrypted", image.encrypted())
                        .put("cluster", disk.cluster())
                        .putArray("lost");
                disk.lost()
                        .forEach(range ->
                                lost.addObject().put("offset", range.offset()).put("length", range.length()));
            }
        }
        return all;
    }

    /// Returns the newest backup that matches.
    ///
    /// @param at an ID or a time; null for any
    /// @param disk the name of a disk that it must contain; null for any
    static Manifest.Backup select(Manifest manifest, @Nullable String at, @Nullable String disk) throws IOException {
        // The order of the times differs from that of the IDs if the clock has stepped back.
        Comparator<Manifest.Backup> byId = Comparator.comparingInt(Manifest.Backup::id);
        return manifest.backups().stream()
                .filter(matcher(at, disk))
                .max(
                        at == null
                                ? byId
                                : Comparator.comparing(Manifest.Backup::instant).thenComparing(byId))
                .orElseThrow(() -> noBackup(at, disk));
    }

    private static IOException noBackup(@Nullable String at, @Nullable String disk) {
        return new IOException("there is no backup%s%s; `lockstep backup list` lists the backups"
                .formatted(
                        disk == null ? "" : " of the disk '%s'".formatted(disk),
                        at == null ? "" : " for '%s'".formatted(at)));
    }

    /// Selects among the matching backups of several repositories. A volume's backups move to another repository when
    /// it joins or leaves a guest, and then the newest counts.
    static Match locate(Map<Location, Manifest> matching, @Nullable String at, @Nullable String disk)
            throws IOException {
        List<Match> matches = new ArrayList<>();
        for (Map.Entry<Location, Manifest> repository : matching.entrySet()) {
            if (!repository.getValue().backups().isEmpty()) {
                matches.add(new Match(repository.getKey(), select(repository.getValue(), at, disk)));
            }
        }
        if (matches.isEmpty()) {
            throw noBackup(at, disk);
        }
        // Within a second a guest's backup wins, whose repository is listed first.
        Collections.reverse(matches);
        matches.sort(Comparator.comparing(match -> match.backup().instant()));
        if (matches.size() > 1
                && (disk == null
                        || isId(at)
                        || matches.stream()
                                        .map(match -> identity(disk(match.backup(), disk)))
                                        .distinct()
                                        .count()
                                > 1)) {
            throw new UsageError("several repositories have such a backup; pass %s--repo with one of %s"
                    .formatted(
                            disk == null ? "--disk, or " : "",
                            matches.stream()
                                    .map(match -> "%s (%s)"
                                            .formatted(
                                                    match.repository(),
                                                    match.backup().localTime()))
                                    .collect(Collectors.joining(", "))));
        }
        return matches.getLast();
    }

    /// Returns a disk's source without the cluster, which backups of 0.2.0-beta4 do not name.
    private static @Nullable String identity(Manifest.Disk disk) {
        return disk.cluster() == null ? disk.source() : disk.history();
    }

    static List<String> losses(Manifest manifest, List<Manifest.Disk> disks) {
        return disks.stream().map(manifest::loss).filter(Objects::nonNull).toList();
    }

    /// Throws if disks that have been restored lack blocks.
    static void requireComplete(Manifest manifest, List<Manifest.Disk> disks) throws IOException {
        List<String> losses = losses(manifest, disks);
        if (!losses.isEmpty()) {
            throw new IOException(
                    "the restore is incomplete: %s. These ranges now read as zeroes, and everything else is restored"
                            .formatted(String.join("; ", losses)));
        }
    }

    static Manifest.Disk disk(Manifest.Backup backup, @Nullable String name) {
        if (name == null && backup.disks().size() != 1) {
            throw new UsageError("backup %s has the disks %s; choose one with --disk"
                    .formatted(backup.id(), String.join(", ", names(backup))));
        }
        return backup.disks().get(name == null ? 0 : names(backup).indexOf(name));
    }

    private static List<String> names(Manifest.Backup backup) {
        return backup.disks().stream().map(Manifest.Disk::name).toList();
    }

    static Predicate<Manifest.Backup> matcher(@Nullable String at, @Nullable String disk) {
        return matcher(at).and(backup -> disk == null || names(backup).contains(disk));
    }

    static Predicate<Manifest.Backup> matcher(@Nullable String at) {
        if (at == null) {
            return _ -> true;
        }
        if (at.matches(ID)) {
            return backup -> backup.id() == Integer.parseInt(at);
        }
        Instant limit = parseTime(at.replace(' ', 'T'), ZoneId.systemDefault());
        return backup -> !backup.instant().isAfter(limit);
    }

    /// Returns the last instant that `--at` includes.
    static Instant parseTime(String text, ZoneId zone) {
        try {
            if (text.matches(".*T.*[Z+-].*")) {
                return OffsetDateTime.parse(text).toInstant();
            }
            if (!text.contains("T")) {
                return LocalDate.parse(text)
                        .plusDays(1)
                        .atStartOfDay(zone)
                        .toInstant()
                        .minusNanos(1);
            }
            LocalDateTime local = LocalDateTime.parse(text);
            ZoneOffsetTransition change = zone.getRules().getTransition(local);
            if (change != null && change.isOverlap()) {
                throw new UsageError("the time %1$s occurs twice in %2$s; write %1$s%3$s or %1$s%4$s"
                        .formatted(text, zone, change.getOffsetBefore(), change.getOffsetAfter()));
            }
            return change == null
                    ? local.atZone(zone).toInstant()
                    : change.getInstant().minusNanos(1);
        } catch (DateTimeParseException _) {
            throw new UsageError("'%s' is neither a backup's ID nor a time such as 2026-03-01T14:30".formatted(text));
        }
    }
}
