package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.function.Predicate;

/// Replaces the image of a removed backup by one without the clusters that the images above it overwrite.
///
/// That frees the same data as a [Merge], but only the rest of one image must fit in the free space. The chain keeps
/// its length, so a trim is used only where a merge does not fit, which is never on S3.
///
/// @param layers from the image of a kept disk down to the one that is replaced
/// @param trimmedBytes the expected length of the new image
record Trim(long diskBytes, List<String> layers, long trimmedBytes) {
    /// Returns the trims below some kept disks that would free space, smallest first.
    ///
    /// @param removed accepts the images that may be replaced
    static List<Trim> find(Repository repository, List<Manifest.Disk> kept, Predicate<String> removed)
            throws InterruptedException {
        Manifest manifest = repository.manifest();
        List<Trim> found = new ArrayList<>();
        for (Manifest.Disk disk : kept) {
            List<String> layers = manifest.chain(disk.file()).stream()
                    .takeWhile(it -> it.equals(disk.file()) || (removed.test(it) && hasOneSuccessor(manifest, it)))
                    .toList();
            MergeEstimator estimator = new MergeEstimator(repository, disk.sizeBytes());
            for (int count = 1; count <= layers.size() && layers.size() > 1; count++) {
                String file = layers.get(count - 1);
                long _ = estimator.add(file);
                if (estimator.trimmedBytes() + ImageLayout.CLUSTER_BYTES
                        <= manifest.image(file).bytes()) {
                    found.add(new Trim(disk.sizeBytes(), layers.subList(0, count), estimator.trimmedBytes()));
                }
            }
        }
        found.removeIf(it -> it.layers().size() == 1);
        found.sort(Comparator.comparingLong(Trim::trimmedBytes));
        return found;
    }

    /// A second image on the same backing file could need the clusters that the first overwrites.
    private static boolean hasOneSuccessor(Manifest manifest, String file) {
        return manifest.images().values().stream()
                        .filter(it -> Objects.equals(it.backing(), file))
                        .count()
                == 1;
    }

    String file() {
        return layers.getLast();
    }

    /// Writes and commits the new image. The caller has verified the layers, and only the first has a listed backup.
    void run(Repository repository) throws IOException, InterruptedException {
        Manifest.Image old = repository.manifest().image(file());
        Manifest.Image written;
        try (Closer resources = new Closer()) {
            ImageWriter target = resources.add(repository.create(
                    new NewImage(file(), diskBytes, old.backing(), old.compressed(), old.encrypted())));
            Merge.copy(repository, layers, depth -> depth == layers.size(), file()::equals, target);
            written = target.finish();
        }
        repository.commit(repository.manifest().backups(), Map.of(file(), written));
    }
}
