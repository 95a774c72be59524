package dev.lockstep.backup;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Predicate;

/// Decides when the images of removed backups are merged into those of the kept ones. Used once.
///
/// A merge is due when it frees at least as much as it writes. Each stored byte is freed only once, so such merges
/// write no more than the backups did, read at most twice that, and keep a chain within twice its merged size. A
/// merge is also due before a chain reaches its limit, and before the file system becomes too full for it.
final class MergePlanner {
    /// Leaves room for ten backups between two prunes.
    private static final int LONG_CHAIN = Repository.CHAIN_MAX - 10;

    /// A full backup makes room for a whole chain. Shortening a chain costs more than that if it reads more than the
    /// full image for this many saved images.
    private static final int IMAGES_PER_FULL_BACKUP = 60;

    /// A chain's tables are read each time that this many more of its backups have been removed.
    private static final int ESTIMATE_INTERVAL = 8;

    private final Repository repository;
    private final Manifest manifest;
    private final Predicate<String> frozen;
    private final long freeBytes;
    private final Map<String, Manifest.Disk> kept = new HashMap<>();
    private final Set<String> listed = new HashSet<>();
    private final List<Merge> planned = new ArrayList<>();

    /// @param frozen accepts the images that must not be merged
    MergePlanner(Repository repository, List<Manifest.Disk> keptDisks, Predicate<String> frozen) throws IOException {
        this.repository = repository;
        this.frozen = frozen;
        manifest = repository.manifest();
        freeBytes = repository.storage().freeBytes();
        keptDisks.forEach(disk -> kept.put(disk.file(), disk));
        manifest.allDisks().forEach(disk -> listed.add(disk.file()));
    }

    /// Returns the merges, smallest first, so that each one frees space for the next. They overlap only where the
    /// larger one exceeds the free space.
    ///
    /// @param all whether to include those that are not due
    List<Merge> plan(boolean all) throws InterruptedException {
        Set<String> seen = new HashSet<>();
        for (String top : kept.keySet().stream().sorted().toList().reversed()) {
            List<String> chain = manifest.chain(top).stream()
                    .takeWhile(it -> !seen.contains(it))
                    .toList();
            seen.addAll(chain);
            if (!kept.keySet().containsAll(chain)) {
                planChain(chain, all);
            }
        }
        planned.sort(Comparator.comparingLong(Merge::bytes));
        return planned;
    }

    /// Returns the merges that a new backup would leave no space for, or whose space it needs, smallest first.
    ///
    /// @param newBytes an upper bound of the backup's size
    List<Merge> planBefore(long newBytes) throws InterruptedException {
        for (Manifest.Disk disk : manifest.heads()) {
            List<String> chain = manifest.chain(disk.file());
            // The later merge also copies the new data.
            long needed = 2 * newBytes + largest(chain) / 16;
            if (kept.containsKey(disk.file())
                    && !kept.keySet().containsAll(chain)
                    && freeBytes < bytes(chain) + needed) {
                candidates(chain, true).stream()
                        .filter(it -> isWhole(it) && it.bytes() - it.mergedBytes() >= it.mergedBytes() / 64)
                        .filter(it -> it.mergedBytes() <= freeBytes
                                ? freeBytes < it.mergedBytes() + needed
                                : freeBytes < needed)
                        .forEach(planned::add);
            }
        }
        planned.sort(Comparator.comparingLong(Merge::bytes));
        return planned;
    }

    private void planChain(List<String> chain, boolean all) throws InterruptedException {
        // Two more backups must fit, and other repositories may share the file system.
        long reserve = Math.max(2 * bytes(chain.subList(0, 1)), largest(chain) / 16);
        boolean estimates = freeBytes < bytes(chain) + reserve || (!all && mayBeWasteful(chain));
        List<Merge> candidates = candidates(chain, estimates);
        Set<String> taken = new HashSet<>();
        int length = chain.size();
        for (Merge merge : candidates.reversed()) {
            if (all || (estimates && isDue(merge, reserve))) {
                if (all || merge.mergedBytes() <= freeBytes) {
                    length -= take(merge, taken);
                } else if (isWhole(merge)) {
                    // The pruner trims images to make it fit.
                    planned.add(merge);
                }
            }
        }
        if (manifest.heads().contains(kept.get(chain.getFirst()))) {
            candidates.sort(Comparator.comparingLong(it -> it.bytes() / it.savedImages()));
            for (Merge merge : candidates) {
                if (length >= LONG_CHAIN
                        && merge.bytes() / merge.savedImages() <= largest(chain) / IMAGES_PER_FULL_BACKUP) {
                    length -= take(merge, taken);
                }
            }
        }
    }

    /// Plans a merge unless it overlaps another, and returns the number of images that this saves.
    private int take(Merge merge, Set<String> taken) {
        if (!Collections.disjoint(taken, merge.layers())) {
            return 0;
        }
        taken.addAll(merge.layers());
        planned.add(merge);
        return merge.savedImages();
    }

    private boolean isDue(Merge merge, long reserve) {
        long freed = merge.bytes() - merge.mergedBytes();
        if (!isWhole(merge) && manifest.image(merge.layers().getFirst()).encrypted()) {
            // Key slots are mostly holes, and do not justify copying data that the whole merge copies again.
            freed -= (long) merge.savedImages() * ImageWriter.LUKS_BYTES;
        }
        long spare = freeBytes - merge.mergedBytes();
        // A merge that has ceased to fit needs a trim, so a third of its margin is left for other repositories.
        return freed >= Math.min(merge.mergedBytes(), freeBytes)
                || (isWhole(merge) && spare >= 0 && spare < Math.max(reserve, freed / 2));
    }

    /// Returns whether a merge leaves no image of a removed backup directly below it.
    private boolean isWhole(Merge merge) {
        String backing = manifest.image(merge.layers().getLast()).backing();
        return backing == null || kept.containsKey(backing);
    }

    /// Returns whether a chain's tables are worth reading. The lengths alone do not show overwritten or discarded data.
    private boolean mayBeWasteful(List<String> chain) {
        long before = chain.stream().filter(it -> !listed.contains(it)).count();
        long after = chain.stream().filter(it -> !kept.containsKey(it)).count();
        return after / ESTIMATE_INTERVAL > before / ESTIMATE_INTERVAL
                || (after > before
                        && bytes(chain)
                                >= 2
                                        * segments(chain).stream()
                                                .mapToLong(this::largest)
                                                .sum());
    }

    /// Splits a chain before each kept image.
    private List<List<String>> segments(List<String> chain) {
        List<List<String>> segments = new ArrayList<>();
        for (String file : chain) {
            if (kept.containsKey(file)) {
                segments.add(new ArrayList<>());
            }
            segments.getLast().add(file);
        }
        return segments;
    }

    /// Returns the possible merges, ordered by their lowest image from the top down.
    ///
    /// @param estimates whether to read the tables; otherwise the merges are assumed to free nothing
    private List<Merge> candidates(List<String> chain, boolean estimates) throws InterruptedException {
        boolean replaces = repository.storage().replacesImages();
        List<Merge> candidates = new ArrayList<>();
        List<Merge.Group> above = List.of();
        for (List<String> segment : segments(chain)) {
            Manifest.Disk disk = Objects.requireNonNull(kept.get(segment.getFirst()));
            List<String> usable = segment.stream().takeWhile(frozen.negate()).toList();
            MergeEstimator estimator =
                    estimates && usable.size() > 1 ? new MergeEstimator(repository, disk.sizeBytes()) : null;
            List<Merge.Group> groups = above;
            for (int count = 1; count <= usable.size(); count++) {
                List<String> layers = usable.subList(0, count);
                long bytes = bytes(layers);
                groups = new ArrayList<>(above);
                groups.add(new Merge.Group(
                        disk, layers, bytes, estimator == null ? bytes : estimator.add(layers.getLast())));
                if (count > 1) {
                    candidates.add(new Merge(groups));
                }
            }
            if (!replaces && usable.size() < segment.size()) {
                break;
            }
            above = replaces ? List.of() : groups;
        }
        return candidates;
    }

    private long bytes(List<String> files) {
        return files.stream().mapToLong(it -> manifest.image(it).bytes()).sum();
    }

    private long largest(List<String> files) {
        return files.stream().mapToLong(it -> manifest.image(it).bytes()).max().orElse(0);
    }
}
