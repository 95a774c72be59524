package dev.lockstep.cluster.backup;

import dev.lockstep.backup.Location;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.cluster.ClusterStatus;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.schedule.Schedule;
import dev.lockstep.cluster.schedule.ScheduleStatus;
import dev.lockstep.cluster.schedule.Target;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Chooses the backup from which a volume or a guest is restored.
///
/// A name can have backups in several repositories of a location, of several volumes, and from several clusters. The
/// backups of the very volume or guest that has the name come first, and then those of this cluster.
///
/// @param disk the name of the disk in the backup; null if it is the volume's, or the only one
/// @param origin the ID of the cluster whose backups are wanted; null to choose
/// @param at null for the newest backup
public record BackupSearch(
        ClusterStatus cluster,
        Target subject,
        @Nullable String disk,
        @Nullable String origin,
        @Nullable At at) {

    /// The backups that `--at` selects.
    ///
    /// @param isId whether it names one backup of a repository, and not a time
    public record At(Predicate<Manifest.Backup> matcher, boolean isId) {}

    /// A backup that fits.
    ///
    /// @param disk the name of the disk to restore; null if the name does not select one
    /// @param origin the ID of the cluster that wrote it, or `unknown`
    /// @param same whether it was taken of the volume or guest that has the name now
    public record Match(
            Location repository,
            Manifest.Backup backup,
            @Nullable String disk,
            String origin,
            boolean same) {}

    /// Searches one repository, or the location of a schedule.
    ///
    /// @param report receives the choice, and what it passes over
    public Match in(Location location, Consumer<String> report) throws IOException {
        List<Match> all = collect(location);
        if (all.isEmpty()) {
            throw new IOException("%s has no backup of it; see `lockstep backup list`".formatted(location));
        }
        Match chosen = newest(narrow(all));
        boolean isCopy = subject.type() == Target.Type.GUEST
                ? !chosen.same()
                : !subject.name().equals(chosen.disk());
        if (at == null && origin == null && !isCopy) {
            requireLatest(chosen);
            requireNoNewerManual(chosen, all);
        }
        report.accept("using backup %d of %s in %s, written by %s"
                .formatted(
                        chosen.backup().id(),
                        chosen.backup().localTime() + SourceIds.label(chosen.backup()),
                        chosen.repository(),
                        chosen.origin().equals(Origins.UNKNOWN)
                                ? "an unknown source"
                                : (isLocal(chosen) ? "this cluster, " : "another cluster, ") + chosen.origin()));
        if (chosen.same() && !all.stream().allMatch(Match::same)) {
            report.accept("another %s of this name has backups too; --at or --from-cluster selects them"
                    .formatted(subject.type()));
        }
        return chosen;
    }

    private List<Match> collect(Location location) throws IOException {
        List<Location> repositories = new ArrayList<>();
        if (subject.type() == Target.Type.GUEST) {
            repositories.add(Destination.of(location, subject));
        } else {
            repositories.add(Destination.of(location, Target.volume(diskName())));
            for (String guest : location.child("guests").children()) {
                repositories.add(location.child("guests/" + guest));
            }
        }
        Map<Location, Manifest> manifests = new LinkedHashMap<>();
        for (Location repository : repositories) {
            try {
                if (Repository.exists(repository) || repository.hasRepositoryFiles()) {
                    manifests.put(repository, Repository.readManifest(repository));
                }
            } catch (IOException e) {
                throw new IOException(
                        "%s. It could hold the newest backup; to search only one repository, pass that as --repo"
                                .formatted(e.getMessage()),
                        e);
            }
        }
        List<Match> found = matches(manifests, true);
        if (!found.isEmpty() && (subject.type() == Target.Type.GUEST || !Repository.exists(location))) {
            return found;
        }
        Map<Location, Manifest> root = Map.of(location, Repository.readManifest(location));
        found.addAll(matches(root, true));
        return found.isEmpty() && disk == null ? matches(root, false) : found;
    }

    private String diskName() {
        return Objects.requireNonNullElse(disk, subject.name());
    }

    /// @param byName false for a copy under another name, which any backup fits
    private List<Match> matches(Map<Location, Manifest> manifests, boolean byName) {
        Origins origins = new Origins(List.copyOf(manifests.values()), cluster);
        List<Match> found = new ArrayList<>();
        manifests.forEach((repository, manifest) -> found.addAll(matches(repository, manifest, origins, byName)));
        return found;
    }

    private List<Match> matches(Location repository, Manifest manifest, Origins origins, boolean byName) {
        String name = byName && subject.type() == Target.Type.VOLUME ? diskName() : null;

        Set<String> present = cluster.volumes().stream()
                .filter(this::isOfSubject)
                .map(VolumeStatus::id)
                .collect(Collectors.toSet());
        List<Match> found = new ArrayList<>();
        for (Manifest.Backup backup : manifest.backups()) {
            List<String> histories = backup.disks().stream()
                    .filter(it -> name == null || it.name().equals(name))
                    .map(Manifest.Disk::history)
                    .toList();
            if (!histories.isEmpty()) {
                found.add(new Match(
                        repository,
                        backup,
                        name,
                        origins.of(backup),
                        histories.stream().anyMatch(present::contains)));
            }
        }
        return found;
    }

    private boolean isOfSubject(VolumeStatus volume) {
        return subject.type() == Target.Type.GUEST
                ? subject.name().equals(volume.guest())
                : diskName().equals(volume.name());
    }

    private boolean isLocal(Match match) {
        return match.origin().equals(cluster.id());
    }

    private List<Match> narrow(List<Match> all) throws IOException {
        boolean byId = at != null && at.isId();
        List<Match> eligible = origin != null
                ? all.stream().filter(it -> it.origin().equals(origin)).toList()
                : byId ? all : prefer(all, this::isLocal);
        List<Match> selected = prefer(
                eligible.stream()
                        .filter(it -> at == null || at.matcher().test(it.backup()))
                        .toList(),
                Match::same);
        if (selected.stream().map(Match::origin).distinct().count() != 1) {
            throw new IOException(
                    "%s. It has backups from the clusters %s; see `lockstep backup list`, and choose with --from-cluster or --at"
                            .formatted(
                                    selected.isEmpty() ? "there is no backup that matches" : "its origin is ambiguous",
                                    all.stream().map(Match::origin).distinct().collect(Collectors.joining(", "))));
        }
        if (byId && selected.size() > 1) {
            throw new IOException("%s each have a backup with that ID; pass one of them as --repo"
                    .formatted(selected.stream()
                            .map(it -> it.repository().toString())
                            .collect(Collectors.joining(" and "))));
        }
        return selected;
    }

    private static List<Match> prefer(List<Match> matches, Predicate<Match> better) {
        return matches.stream().anyMatch(better)
                ? matches.stream().filter(better).toList()
                : matches;
    }

    /// Within a repository the IDs decide, because a clock may have stepped back. Within a second a guest's backup
    /// wins, because a volume exists before it joins a guest.
    private Match newest(List<Match> matches) {
        Match best = matches.getFirst();
        for (Match next : matches) {
            if ((at == null && next.repository().equals(best.repository()))
                    || !next.backup().instant().isBefore(best.backup().instant())) {
                best = next;
            }
        }
        return best;
    }

    /// A backup of `backup run` does not record the volume's ID, so only the operator can choose it over another.
    private static void requireNoNewerManual(Match chosen, List<Match> all) throws IOException {
        for (Match other : all.reversed()) {
            if (other.backup().sourceId() == null
                    && !other.origin().equals(chosen.origin())
                    && other.backup().instant().isAfter(chosen.backup().instant())) {
                throw new IOException(
                        "its newest scheduled backup is of %s, but %s has one of `lockstep backup run` of %s. Pass --from-cluster %s for the first, or --from-cluster %s for the second"
                                .formatted(
                                        chosen.backup().localTime(),
                                        other.repository(),
                                        other.backup().localTime(),
                                        chosen.origin(),
                                        other.origin()));
            }
        }
    }

    /// Rejects overwriting with a backup if a schedule has since written a newer one to another repository.
    private void requireLatest(Match chosen) throws IOException {
        Set<Target> owners = new HashSet<>(Set.of(subject));
        cluster.volumes().stream()
                .filter(it -> Target.volume(it.name()).equals(subject))
                .flatMap(it -> Stream.ofNullable(it.guest()))
                .forEach(it -> owners.add(Target.guest(it)));
        for (ScheduleStatus schedule : cluster.schedules()) {
            String location = schedule.schedule().settings().get(Schedule.REPO);
            for (ScheduleStatus.Runs runs : schedule.runs()) {
                if (location != null
                        && owners.contains(runs.subject())
                        && runs.lastSuccess() != null
                        && !chosen.repository().toString().equals(location + "/" + Destination.path(runs.subject()))
                        && Instant.parse(runs.lastSuccess())
                                .isAfter(chosen.backup().instant())) {
                    throw new IOException(
                            "its newest backup in %s is of %s, but %s was backed up to %s at %s. Pass that as --repo, or pass --at %d"
                                    .formatted(
                                            chosen.repository(),
                                            chosen.backup().time(),
                                            runs.subject(),
                                            location,
                                            runs.lastSuccess(),
                                            chosen.backup().id()));
                }
            }
        }
    }
}
