package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.qcow2.Qcow2Device;
import dev.lockstep.block.text.Sizes;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.HashSet;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.SequencedSet;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.Predicate;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Removes backups, at a cost that depends on what has changed. Used once.
///
/// Before a backup is removed, the images that its kept successor does not share with it are verified. So the successor
/// can be restored if the removed backup could. Images on which a kept backup builds stay until the [MergePlanner]
/// merges them. If a merge is due but does not happen, its backups stay listed, which makes it due in the next prune.
public final class Pruner {
    /// The rules for keeping backups.
    public interface Policy {
        /// Returns the backups to keep, counting only the disks that the predicate accepts.
        List<Manifest.Backup> select(Manifest manifest, Predicate<Manifest.Disk> counted);

        /// Throws if the backups that were not selected must not be removed. It is called at least when one of them has
        /// no successor in this repository.
        default void confirm(List<Manifest.Backup> selected) throws IOException, InterruptedException {
            if (selected.isEmpty()) {
                throw new IOException("this would remove every backup; to do that, delete the repository");
            }
        }

        /// Returns whether a backup is known to be damaged, so that it need not be read and must not be merged.
        default boolean isDamaged(Manifest.Backup backup) {
            return false;
        }
    }

    /// Reports that images could not be merged or deleted, although no damage was found.
    public static final class ReclaimException extends IOException {
        private static final long serialVersionUID = 1;

        ReclaimException(String message) {
            super(message);
        }
    }

    /// A directory whose disks' images take no more than this is always compacted, because deferring saves nothing.
    private static final long SMALL_BYTES = 6 << 20;

    private final Repository repository;
    private final Verifier verifier;
    private final Predicate<Manifest.Backup> scope;
    private final Consumer<String> report;

    /// The IDs of the backups that stay listed.
    private final Set<Integer> kept = new HashSet<>();

    /// The images that must not be merged.
    private final Set<String> frozen = new HashSet<>();

    private final SequencedSet<String> problems = new LinkedHashSet<>();
    private boolean compacts;
    private boolean postponed;
    private boolean foundDamage;

    /// Creates a pruner for some of the backups. The others are not counted, read, merged or removed.
    public Pruner(Repository repository, Predicate<Manifest.Backup> scope, Consumer<String> report) {
        // A merge can rename the images of a backup.
        Set<Integer> ids = Set.copyOf(ids(repository.manifest().only(scope).backups()));
        this.scope = backup -> ids.contains(backup.id());
        this.repository = repository;
        this.report = report;
        verifier = new Verifier(repository, Verifier.Depth.CHECKSUM);
        compacts = repository.storage().replacesImages() && bytes(images(_ -> true)) <= SMALL_BYTES;
    }

    /// Makes this pruner verify all kept backups and merge all images of removed ones, whatever that costs.
    public void enableCompaction() {
        compacts = true;
    }

    /// Returns whether a reader has kept [#prune] from merging or deleting images.
    public boolean isPostponed() {
        return postponed;
    }

    /// Reports what [#prune] would remove, and changes nothing.
    public void preview(Policy policy) throws IOException, InterruptedException {
        select(policy);
        expired().forEach(backup -> report("would remove", backup));
        finish("would keep %s of %s backups"
                .formatted(kept.size(), repository.manifest().backups().size()));
    }

    /// Removes the backups that the policy does not select. Also completes a prune that was interrupted.
    ///
    /// @throws IOException if a kept backup is damaged or a merge fails, after everything else has been done
    public void prune(Policy policy) throws IOException, InterruptedException {
        repository.cleanUp();
        int before = repository.manifest().backups().size();
        select(policy);
        try {
            // Whole chains go first, which frees space for the merges.
            Set<String> needed = images(this::isKept);
            remove(backup -> !backup.disks().stream().allMatch(disk -> needed.contains(disk.file())));
            mergeImages(policy, planner -> planner.plan(compacts));
            remove(_ -> true);
        } finally {
            Interruption.shield(repository::cleanUp);
        }
        Set<String> bases = unmerged();
        if (!bases.isEmpty()) {
            report.accept("the kept backups build on %s images of removed ones (%s), which a later prune merges"
                    .formatted(bases.size(), Sizes.human(bytes(bases))));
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
            postponed = true;
            report.accept("another command is reading the repository, so the next backup or prune deletes %s images"
                    .formatted(deferred));
        }
        finish("kept %s of %s backups".formatted(repository.manifest().backups().size(), before));
    }

    /// Supplies an upper bound of a new backup's size in bytes.
    public interface SizeEstimate {
        long bytes() throws IOException;
    }

    /// Merges the images of removed backups now, if a new backup needs their space or would leave too little for the
    /// merge. It removes no backup, and only reports a merge that fails.
    ///
    /// @param histories those of the new backup's disks
    public static void mergeBeforeBackup(
            Repository repository, Set<String> histories, SizeEstimate size, Consumer<String> report)
            throws IOException, InterruptedException {
        Pruner pruner = new Pruner(
                repository, backup -> backup.disks().stream().anyMatch(it -> histories.contains(it.history())), report);
        Policy keepAll = (manifest, _) -> manifest.backups();
        pruner.compacts = false;
        pruner.kept.addAll(ids(repository.manifest().backups()));
        if (repository.storage().freeBytes() == Long.MAX_VALUE
                || pruner.unmerged().isEmpty()) {
            return;
        }
        pruner.select(keepAll);
        long bytes = size.bytes();
        pruner.mergeImages(keepAll, planner -> planner.planBefore(bytes));
        pruner.problems.forEach(problem -> report.accept("warning: " + problem));
    }

    /// Returns whether the remaining merges are left to the next prune.
    private boolean yieldsToReader() throws IOException {
        if (!postponed && repository.storage().postponesMerges()) {
            report.accept("another command is reading the repository, so the next prune shortens the chains");
            postponed = true;
        }
        return postponed;
    }

    private void finish(String summary) throws IOException {
        report.accept(summary);
        problems.stream().skip(1).forEach(problem -> report.accept("warning: " + problem));
        if (!problems.isEmpty()) {
            throw foundDamage ? new IOException(problems.getFirst()) : new ReclaimException(problems.getFirst());
        }
    }

    private void select(Policy policy) throws IOException, InterruptedException {
        Manifest manifest = repository.manifest().only(scope);
        List<Manifest.Backup> selected = policy.select(manifest, _ -> true);
        kept.addAll(ids(selected));
        kept.addAll(ids(repository.manifest().only(scope.negate()).backups()));
        keptDisks(scope.negate()).forEach(disk -> frozen.add(disk.file()));
        keepLostBlocks(_ -> true);
        for (String file : repository.unlistedImages()) {
            List<String> backing = backingFile(file);
            frozen.addAll(backing);
            if (keepOwners(backing)) {
                report.accept("keeping the backing file of %s, which the manifest does not list".formatted(file));
            }
        }
        List<Manifest.Disk> unusable =
                new ArrayList<>(keptDisks(scope.and(policy::isDamaged)).toList());
        unusable.forEach(disk -> frozen.addAll(manifest.chain(disk.file())));
        if (expired().isEmpty() && (!compacts || unmerged().isEmpty())) {
            return;
        }
        if (!compacts) {
            unusable.addAll(keepIntact(policy, new Verifier(repository, Verifier.Depth.LENGTH)));
        }
        if (compacts || !hasIntactSuccessors(policy, unusable)) {
            policy.confirm(selected);
            List<Manifest.Disk> _ = keepIntact(policy, verifier);
        }
    }

    /// Returns whether each disk that is to be removed has a later kept backup which is at least as intact.
    ///
    /// @param unusable the disks that are known to be damaged or archived
    private boolean hasIntactSuccessors(Policy policy, List<Manifest.Disk> unusable)
            throws IOException, InterruptedException {
        for (Manifest.Backup backup : expired()) {
            for (Manifest.Disk disk : backup.disks()) {
                boolean usable = !policy.isDamaged(backup) && !unusable.contains(disk);
                Manifest.Disk successor = keptDisks(scope.and(it -> it.id() > backup.id()))
                        .filter(it -> it.history().equals(disk.history()) && !(usable && unusable.contains(it)))
                        .findFirst()
                        .orElse(null);
                if (successor == null || (!unusable.contains(successor) && !verifier.supersedes(successor, disk))) {
                    return false;
                }
            }
        }
        return true;
    }

    /// Checks the kept backups. If some are damaged or archived, it keeps others in their place, and returns all disks
    /// that are.
    private List<Manifest.Disk> keepIntact(Policy policy, Verifier check) throws IOException, InterruptedException {
        List<Manifest.Disk> unverified =
                unverified(check, keptDisks(scope.and(it -> compacts || !policy.isDamaged(it))));
        if (unverified.isEmpty()) {
            return unverified;
        }
        reportUnverified(check, unverified);
        Manifest manifest = repository.manifest().only(scope);
        List<Manifest.Disk> unusable = unverified(check, manifest.allDisks());
        kept.addAll(ids(policy.select(manifest, disk -> !unusable.contains(disk))));
        keepLostBlocks(disk -> !unusable.contains(disk));
        for (Manifest.Disk disk : unverified) {
            frozen.addAll(manifest.chain(disk.file()));
            keepOwners(manifest.chain(disk.file()));
        }
        return unusable;
    }

    /// Keeps the last backups that have the blocks which a kept one lacks.
    private void keepLostBlocks(Predicate<Manifest.Disk> usable) {
        for (Manifest.Disk disk : keptDisks(scope).toList()) {
            for (Manifest.Backup older : LostRanges.fallbacks(repository.manifest(), disk, usable)) {
                if (kept.add(older.id())) {
                    report.accept("keeping backup %s, the last with blocks that %s has lost"
                            .formatted(older.id(), disk.name()));
                }
            }
        }
    }

    /// Returns the disks that are damaged or archived.
    private static List<Manifest.Disk> unverified(Verifier verifier, Stream<Manifest.Disk> disks)
            throws IOException, InterruptedException {
        List<Manifest.Disk> unverified = new ArrayList<>();
        for (Manifest.Disk disk : disks.toList()) {
            if (verifier.damage(disk) != null || verifier.archived(disk) != null) {
                unverified.add(disk);
            }
        }
        return unverified;
    }

    private void reportUnverified(Verifier verifier, List<Manifest.Disk> disks)
            throws IOException, InterruptedException {
        for (Manifest.Disk disk : disks.reversed()) {
            if (verifier.damage(disk) != null) {
                foundDamage = true;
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
                .map(Manifest.Backup::id)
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
                .filter(wanted.and(this::isKept))
                .flatMap(backup -> backup.disks().stream());
    }

    private boolean isKept(Manifest.Backup backup) {
        return kept.contains(backup.id());
    }

    private List<Manifest.Backup> expired() {
        return repository.manifest().backups().stream()
                .filter(backup -> !isKept(backup))
                .toList();
    }

    private static List<Integer> ids(List<Manifest.Backup> backups) {
        return backups.stream().map(Manifest.Backup::id).toList();
    }

    /// Returns the images of some backups' disks, with their backing files.
    private Set<String> images(Predicate<Manifest.Backup> wanted) {
        Manifest manifest = repository.manifest().only(wanted);
        return manifest.allDisks()
                .flatMap(disk -> manifest.chain(disk.file()).stream())
                .collect(Collectors.toCollection(HashSet::new));
    }

    /// Returns the images that belong to no kept backup.
    private Set<String> unmerged() {
        Set<String> images = images(scope);
        keptDisks(_ -> true).forEach(disk -> images.remove(disk.file()));
        return images;
    }

    private long bytes(Set<String> images) {
        return images.stream()
                .mapToLong(it -> repository.manifest().image(it).bytes())
                .sum();
    }

    private void remove(Predicate<Manifest.Backup> wanted) throws IOException {
        List<Manifest.Backup> removed = expired().stream().filter(wanted).toList();
        removed.forEach(backup -> report("removing", backup));
        if (!removed.isEmpty()) {
            repository.retain(
                    repository.manifest().only(it -> !removed.contains(it)).backups());
        }
    }

    private void report(String verb, Manifest.Backup backup) {
        report.accept("%s backup %s of %s".formatted(verb, backup.id(), backup.localTime()));
    }

    private interface Plan {
        List<Merge> of(MergePlanner planner) throws InterruptedException;
    }

    private MergePlanner planner() throws IOException {
        return new MergePlanner(repository, keptDisks(_ -> true).toList(), frozen::contains);
    }

    private void mergeImages(Policy policy, Plan plan) throws IOException, InterruptedException {
        List<String> encrypted = repository.manifest().only(scope).encryptedImages(null);
        if (!compacts && !repository.hasKey() && !repository.storage().replacesImages() && frozen.addAll(encrypted)) {
            report.accept("only whole chains are deleted, because merging encrypted images needs --key-file");
        }
        if (!compacts && !repository.storage().replacesImages()) {
            // A merge renames images, and only a pin protects a reader that may not write a lease.
            frozen.addAll(images(Manifest.Backup::pinned));
        }
        List<Merge> merges = plan.of(planner());
        if (trimImages(merges.stream().mapToLong(Merge::mergedBytes).max().orElse(0), policy)) {
            merges = plan.of(planner());
        }
        for (Merge merge : merges) {
            if (yieldsToReader() || !Collections.disjoint(frozen, merge.layers()) || !tryMerge(merge, policy)) {
                keepOwners(merge.layers());
            }
        }
    }

    /// Trims images until so many bytes are free, and returns whether the merges must be planned again.
    private boolean trimImages(long bytes, Policy policy) throws IOException, InterruptedException {
        if (bytes <= repository.storage().freeBytes() || yieldsToReader()) {
            return false;
        }
        Manifest before = repository.manifest();
        Set<String> removable = unmerged();
        removable.removeAll(frozen);
        for (Trim trim : Trim.find(repository, keptDisks(scope).toList(), removable::contains)) {
            long free = repository.storage().freeBytes();
            if (bytes <= free || trim.trimmedBytes() > free || yieldsToReader()) {
                break;
            }
            String top = trim.layers().getFirst();
            if (verifier.damage(top) != null) {
                List<Manifest.Disk> _ = keepIntact(policy, verifier);
                return true;
            }
            remove(backup -> !Collections.disjoint(backup.files(), trim.layers()));
            report.accept("dropping the overwritten data of " + trim.file());
            try {
                trim.run(repository);
            } catch (RepositoryBusyException e) {
                throw e;
            } catch (IOException e) {
                Interruption.check();
                repository.cleanUp();
                report.accept("warning: cannot rewrite %s: %s".formatted(trim.file(), FileErrors.describe(e)));
            }
        }
        return !repository.manifest().equals(before);
    }

    /// Runs a merge and removes the backups whose images it replaces, or records why that failed and returns false.
    private boolean tryMerge(Merge merge, Policy policy) throws IOException, InterruptedException {
        List<String> layers = merge.layers();
        if (!compacts && merge.mergedBytes() > repository.storage().freeBytes()) {
            recordFailure(
                    merge,
                    "only %s are free"
                            .formatted(Sizes.human(repository.storage().freeBytes())));
            return false;
        }
        if (!repository.manifest().chain(layers.getFirst()).containsAll(layers)) {
            // A smaller merge has replaced some of the images.
            return false;
        }
        for (Merge.Group group : merge.groups()) {
            List<String> below = group.layers().subList(1, group.layers().size());
            if (!below.isEmpty()) {
                report.accept("merging %s into %s"
                        .formatted(String.join(", ", below), group.disk().file()));
            }
        }
        try {
            merge.run(repository);
        } catch (RepositoryBusyException e) {
            throw e;
        } catch (IOException e) {
            Interruption.check();
            repository.cleanUp();
            if (e instanceof Merge.SourceException) {
                List<Manifest.Disk> _ = keepIntact(policy, verifier);
            }
            if (!frozen.contains(layers.getFirst())) {
                recordFailure(merge, FileErrors.describe(e));
            }
            return false;
        }
        remove(backup -> !Collections.disjoint(backup.files(), layers));
        return true;
    }

    private void recordFailure(Merge merge, String cause) {
        problems.add(
                "cannot merge into %s, which takes up to %s of free space: %s. The listed backups can be restored; correct this and run prune again"
                        .formatted(merge.layers().getFirst(), Sizes.human(merge.mergedBytes()), cause));
    }
}
