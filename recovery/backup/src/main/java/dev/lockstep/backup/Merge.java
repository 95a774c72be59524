package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.IntPredicate;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// Replaces consecutive images of a chain by fewer ones, in one commit. No image is changed in place.
///
/// In a directory, a new image takes the name of the top one that it replaces. On S3 no name is used twice, so the
/// images above it are rewritten as well, because each has the name of its backing file.
///
/// @param groups from the top down; each becomes one image
record Merge(List<Group> groups) {
    /// The image of a kept disk, followed by images of removed backups directly below it.
    ///
    /// @param bytes the sum of the files' lengths
    /// @param mergedBytes the expected length of the new image
    record Group(Manifest.Disk disk, List<String> layers, long bytes, long mergedBytes) {}

    /// Reports that an old image could not be read, or does not match its checksum.
    static final class SourceException extends IOException {
        private static final long serialVersionUID = 1;

        SourceException(IOException cause) {
            super(FileErrors.describe(cause), cause);
        }
    }

    /// Returns the images that are replaced, from the top down.
    List<String> layers() {
        return groups.stream().flatMap(group -> group.layers().stream()).toList();
    }

    long bytes() {
        return groups.stream().mapToLong(Group::bytes).sum();
    }

    long mergedBytes() {
        return groups.stream().mapToLong(Group::mergedBytes).sum();
    }

    /// Returns by how many images the chain gets shorter.
    int savedImages() {
        return layers().size() - groups.size();
    }

    /// Writes and commits the new images. It fails if an old one does not match its checksum.
    void run(Repository repository) throws IOException, InterruptedException {
        String suffix = ".merged-%s.qcow2".formatted(Manifest.randomId(16));
        List<String> tops = groups.stream().map(group -> group.disk().file()).toList();
        UnaryOperator<String> newName = file -> repository.storage().replacesImages() || !tops.contains(file)
                ? file
                : file.replaceFirst("(\\.merged-[0-9a-f]{16})?\\.qcow2$", suffix);
        repository.announce(
                repository.manifest().lastId(), tops.stream().map(newName).toList());
        Map<String, Manifest.Image> written = new HashMap<>();
        String backing = repository.manifest().image(layers().getLast()).backing();
        for (Group group : groups.reversed()) {
            String file = newName.apply(group.disk().file());
            written.put(file, write(repository, group, file, backing));
            backing = file;
        }
        repository.commit(
                repository.manifest().backups().stream()
                        .map(it -> it.withFiles(newName))
                        .toList(),
                written);
    }

    private static Manifest.Image write(Repository repository, Group group, String file, @Nullable String backing)
            throws IOException, InterruptedException {
        List<Manifest.Image> images =
                group.layers().stream().map(repository.manifest()::image).toList();
        try (Closer resources = new Closer()) {
            ImageWriter target = resources.add(repository.create(new NewImage(
                    file,
                    group.disk().sizeBytes(),
                    backing,
                    images.stream().anyMatch(Manifest.Image::compressed),
                    images.getFirst().encrypted())));
            try {
                copy(repository, group.layers(), depth -> depth != 0, _ -> true, target);
            } catch (IOException e) {
                // This throws if the failure was that of a write.
                target.flush();
                throw new SourceException(e);
            }
            return target.finish();
        }
    }

    /// Copies ranges of consecutive images into a new one. Fails if a verified image has a wrong checksum.
    ///
    /// @param layers from the top down
    /// @param depths accepts the depths of the ranges to copy
    /// @param verified accepts the images to verify
    static void copy(
            Repository repository,
            List<String> layers,
            IntPredicate depths,
            Predicate<String> verified,
            ImageWriter target)
            throws IOException, InterruptedException {
        try (Closer resources = new Closer()) {
            StreamingVerifier verifier = resources.add(new StreamingVerifier());
            Gate source = new Gate(new Selection(
                    repository.openLayers(layers, verifier, resources),
                    extent -> new Selection.Part(extent.length(), depths.test(extent.depth()))));
            Interruption.copy(
                    new DeviceCopy(source, new Gate(target), target.size(), SnapshotBackup.COPY_OPTIONS),
                    target::cancel,
                    () -> {});
            // The new checksum must not certify damaged data.
            String damaged = verifier.findMismatch(repository.manifest(), verified);
            if (damaged != null) {
                throw new IOException(damaged + " does not match its checksum");
            }
        }
    }
}
