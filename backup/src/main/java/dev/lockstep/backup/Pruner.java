package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Removes backups, and merges their images into those of the backups that depend on them. Used once.
///
/// The kept backups are verified before anything is removed. A backup stays listed until removing it frees an image.
/// An image is never changed in place: a merge writes a new file, which then replaces the old one. On S3
/// nothing is merged, so a backup stays for as long as a kept one builds on it.
/// @hidden
public final class Pruner {
    /// The rules for keeping backups.
    public interface Policy {
        /// Returns the backups to keep, counting only the disks that the predicate accepts.
        List<Manifest.Backup> select(Manifest manifest, Predicate<Manifest.Disk> counted);

        /// Throws if the backups that were not selected must not be removed. It is called only if there are any.
        default void confirm(List<Manifest.Backup> selected) throws IOException, InterruptedException {
            if (selected.isEmpty()) {
                throw new IOException("this would remove every backup; to do that, delete the repository");
            }
        }
    }

    /// A kept disk, and its image followed by the backing files of removed backups directly below it.
    ///
    /// @param bytes the sum of the files' lengths
    private record Merge(Manifest.Disk disk, List<String> layers, long bytes) {}

    private final Repository repository;
    private final Verifier verifier;
    private final Predicate<Manifest.Backup> scope;
    private final Consumer<String> report;
    private final Set<Manifest.Backup> kept = new HashSet<>();
    private final List<String> problems = new ArrayList<>();
    private boolean postponed;

    public Pruner(Repository repository, Consumer<String> report) {
        this(repository, _ -> true, report);
    }

    /// Creates a pruner for some of the backups. The others are not counted, read, merged or removed.
    public Pruner(Repository repository, Predicate<Manifest.Backup> scope, Consumer<String> report) {
        this.scope = scope;
        this.repository = repository;
        this.report = report;
        verifier = new Verifier(repository, Verifier.Depth.CHECKSUM);
    }

    /// Reports what [#prune] would remove, and changes nothing.
    public void preview(Policy policy) throws IOException, InterruptedException {
        select(policy);
        List<Manifest.Backup> all = repository.manifest().backups();
        List<Manifest.Backup> removed = repository.storage().replacesImages()
                ? all.stream().filter(backup -> !kept.contains(backup)).toList()
                : unneeded();
        removed.forEach(backup -> report("would remove", backup));
        finish("would keep %s of %s backups".formatted(all.size() - removed.size(), all.size()));
    }

    /// Removes the backups that the policy does not select. Also completes a prune that was interrupted.
    ///
    /// @throws IOException if a kept backup is damaged or a merge fails, after everything else has been done
    public void prune(Policy policy) throws IOException, InterruptedException {
        repository.cleanUp();
        int before = repository.manifest().backups().size();
        select(policy);
        try {
            removeUnneeded();
            for (Merge merge : merges()) {
                if (repository.storage().postponesMerges()) {
                    postponed = true;
                    report.accept("another command is reading the repository, so the next prune shortens the chains");
                    break;
                }
                if (verifier.damage(merge.disk().file()) == null) {
                    merge(merge);
                    removeUnneeded();
                }
            }
        } finally {
            Interruption.shield(repository::cleanUp);
        }
        int bases = repository.manifest().backups().size() - kept.size();
        if (bases > 0 && !repository.storage().replacesImages()) {
            report.accept("keeping %s older backups on which the selected ones build".formatted(bases));
        }
        int deferred = repository.manifest().garbage().size();
        if (repository.storage().keepsVersions()) {
            report.accept(
                    "the bucket has versioning, so deleted images take space until a lifecycle rule expires their noncurrent versions");
        }
        String forbidden = repository.storage().deletionFailure();
        if (forbidden != null) {
            problems.add("%s. Until then, %s images of removed backups remain".formatted(forbidden, deferred));
        } else if (deferred > 0) {
            report.accept("another command is reading the repository, so the next backup or prune deletes %s images"
                    .formatted(deferred));
        }
        finish("kept %s of %s backups".formatted(repository.manifest().backups().size(), before));
    }

    /// Returns whether a reader has kept [#prune] from merging or deleting images.
    public boolean isPostponed() {
        return postponed || !repository.manifest().garbage().isEmpty();
    }

    private void finish(String summary) throws IOException {
        report.accept(summary);
        problems.stream().skip(1).forEach(problem -> report.accept("warning: " + problem));
        if (!problems.isEmpty()) {
            throw new IOException(problems.getFirst());
        }
    }

    private void select(Policy policy) throws IOException, InterruptedException {
        Manifest manifest = repository.manifest().only(scope);
        List<Manifest.Backup> selected = policy.select(manifest, _ -> true);
        kept.addAll(selected);
        kept.addAll(repository.manifest().only(scope.negate()).backups());
        keepLostBlocks(_ -> true);
        for (String file : repository.unlistedImages()) {
            if (keepOwners(backingFile(file))) {
                report.accept("keeping the backing file of %s, which the manifest does not list".formatted(file));
            }
        }
        if (unneeded().isEmpty() && merges().isEmpty()) {
            return;
        }
        policy.confirm(selected);
        List<Manifest.Disk> unverified = unverified(keptDisks(scope).toList());
        if (!unverified.isEmpty()) {
            reportUnverified(unverified);
            List<Manifest.Disk> unusable = unverified(manifest.allDisks().toList());
            kept.addAll(policy.select(manifest, disk -> !unusable.contains(disk)));
            keepLostBlocks(disk -> !unusable.contains(disk));
            // A merge would certify damaged data with a new checksum.
            unverified.forEach(disk -> keepOwners(manifest.chain(disk.file())));
        }
    }

    /// Keeps the last backups that have the blocks which a kept one lacks.
    private void keepLostBlocks(Predicate<Manifest.Disk> usable) {
        for (Manifest.Disk disk : keptDisks(scope).toList()) {
            for (Manifest.Backup older : LostRanges.fallbacks(repository.manifest(), disk, usable)) {
                if (kept.add(older)) {
                    report.accept("keeping backup %s, the last with blocks that %s has lost"
                            .formatted(older.id(), disk.name()));
                }
            }
        }
    }

    /// Returns the disks that are damaged or archived.
    private List<Manifest.Disk> unverified(List<Manifest.Disk> disks) throws IOException, InterruptedException {
        List<Manifest.Disk> unverified = new ArrayList<>();
        for (Manifest.Disk disk : disks) {
            if (verifier.damage(disk) != null || verifier.archived(disk) != null) {
                unverified.add(disk);
            }
        }
        return unverified;
    }

    private void reportUnverified(List<Manifest.Disk> disks) throws IOException, InterruptedException {
        for (Manifest.Disk disk : disks.reversed()) {
            if (verifier.damage(disk) != null) {
                problems.add(
                        "a backup of %s is damaged (%s), so intact older backups are kept as well. See `lockstep backup verify`"
                                .formatted(disk.name(), verifier.damage(disk)));
                return;
            }
        }
        report.accept("some kept backups are archived, so only their lengths were compared");
    }

    /// Keeps the backups that these images belong to, and returns whether one of them was not kept yet.
    private boolean keepOwners(List<String> files) {
        return kept.addAll(repository.manifest().backups().stream()
                .filter(backup -> backup.disks().stream().anyMatch(disk -> files.contains(disk.file())))
                .toList());
    }

    /// Returns the last component of an image's backing file name; nothing if it has none or is not a qcow2 image.
    private List<String> backingFile(String image) {
        try (Closer resources = new Closer()) {
            String backing =
                    Qcow2Device.header(repository.openFile(image, resources)).backingFile();
            return backing == null ? List.of() : List.of(backing.substring(backing.lastIndexOf('/') + 1));
        } catch (IOException _) {
            return List.of();
        }
    }

    /// Returns the disks of some of the kept backups, oldest first.
    private Stream<Manifest.Disk> keptDisks(Predicate<Manifest.Backup> wanted) {
        return repository.manifest().backups().stream()
                .filter(wanted.and(kept::contains))
                .flatMap(backup -> backup.disks().stream());
    }

    /// Returns the unselected backups that have an image which no kept backup depends on.
    private List<Manifest.Backup> unneeded() {
        Manifest manifest = repository.manifest();
        Set<String> needed = keptDisks(_ -> true)
                .flatMap(disk -> manifest.chain(disk.file()).stream())
                .collect(Collectors.toSet());
        return manifest.backups().stream()
                .filter(backup -> !backup.disks().stream().allMatch(disk -> needed.contains(disk.file())))
                .toList();
    }

    private void removeUnneeded() throws IOException {
        List<Manifest.Backup> unneeded = unneeded();
        unneeded.forEach(backup -> report("removing", backup));
        if (!unneeded.isEmpty()) {
            repository.retain(repository.manifest().backups().stream()
                    .filter(backup -> !unneeded.contains(backup))
                    .toList());
        }
    }

    private void report(String verb, Manifest.Backup backup) {
        report.accept("%s backup %s of %s".formatted(verb, backup.id(), backup.localTime()));
    }

    /// Returns the merges, smallest first, so that each one frees space for the next.
    private List<Merge> merges() {
        if (!repository.storage().replacesImages()) {
            return List.of();
        }
        Manifest manifest = repository.manifest();
        Set<String> tops = keptDisks(_ -> true).map(Manifest.Disk::file).collect(Collectors.toSet());
        return keptDisks(scope)
                .map(disk -> {
                    List<String> layers = manifest.chain(disk.file()).stream()
                            .takeWhile(file -> file.equals(disk.file()) || !tops.contains(file))
                            .toList();
                    long bytes = layers.stream()
                            .mapToLong(file -> manifest.image(file).bytes())
                            .sum();
                    return new Merge(disk, layers, bytes);
                })
                .filter(merge -> merge.layers().size() > 1)
                .sorted(Comparator.comparingLong(Merge::bytes))
                .toList();
    }

    /// Replaces the top image of a merge by one that has the data of all its layers, or records why that failed.
    private void merge(Merge merge) throws IOException, InterruptedException {
        String file = merge.disk().file();
        List<String> layers = merge.layers();
        List<Manifest.Image> images =
                layers.stream().map(repository.manifest()::image).toList();
        NewImage merged = new NewImage(
                file,
                merge.disk().sizeBytes(),
                images.getLast().backing(),
                images.stream().anyMatch(Manifest.Image::compressed),
                images.getFirst().encrypted());
        report.accept("merging %s into %s".formatted(String.join(", ", layers.subList(1, layers.size())), file));
        try {
            Manifest.Image written;
            try (Closer resources = new Closer()) {
                Gate source = new Gate(new Selection(
                        repository.openChain(file, resources),
                        extent -> new Selection.Part(
                                extent.length(), extent.depth() != 0 && extent.depth() <= layers.size())));
                ImageWriter target = resources.add(repository.create(merged));
                Interruption.copy(new DeviceCopy(source, new Gate(target), target.size(), SnapshotBackup.COPY_OPTIONS));
                written = target.finish();
            }
            repository.commit(repository.manifest().backups(), Map.of(file, written));
        } catch (RepositoryBusyException e) {
            throw e;
        } catch (IOException e) {
            Interruption.check();
            problems.add(
                    "cannot merge into %s, which takes up to %s of free space: %s. The listed backups can be restored; correct this and run prune again"
                            .formatted(file, Sizes.human(merge.bytes()), FileErrors.describe(e)));
            repository.cleanUp();
        }
    }
}
