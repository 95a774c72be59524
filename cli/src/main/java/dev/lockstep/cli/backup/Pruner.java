package dev.lockstep.cli.backup;

import dev.lockstep.block.job.CommitJob;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.image.OpenImage;
import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/// Removes backups, and merges their images into those of the backups that depend on them.
///
/// An image is never changed in place: a merge writes a new file, which then replaces the old one.
final class Pruner {
    private Pruner() {}

    /// Keeps only the given backups. Also completes a prune that was interrupted.
    static void prune(Repository repository, List<Manifest.Backup> kept, Consumer<String> progress) throws IOException {
        repository.deleteUnlisted();
        if (!kept.equals(repository.manifest().backups())) {
            repository.commit(repository.manifest().with(kept, Map.of()));
            repository.deleteUnlisted();
        }
        List<Manifest.Disk> disks = repository.manifest().allDisks().toList();
        Set<String> listed = disks.stream().map(Manifest.Disk::file).collect(Collectors.toSet());
        for (Manifest.Disk disk : disks) {
            List<String> layers = new ArrayList<>(List.of(disk.file()));
            repository.manifest().chain(disk.file()).stream()
                    .skip(1)
                    .takeWhile(file -> !listed.contains(file))
                    .forEach(layers::add);
            if (layers.size() > 1) {
                progress.accept("merging %s into %s"
                        .formatted(String.join(", ", layers.subList(1, layers.size())), disk.file()));
                try (Closeable _ = repository::deleteUnlisted) {
                    merge(repository, disk, layers);
                } catch (IOException e) {
                    throw new IOException(
                            "cannot merge into %s: %s. The listed backups are unchanged; correct this and run prune again"
                                    .formatted(disk.file(), Failure.sentence(e)),
                            e);
                }
            }
        }
    }

    /// Replaces the top image of `layers` by one that has the data of all of them.
    private static void merge(Repository repository, Manifest.Disk disk, List<String> layers) throws IOException {
        // The new checksum must not certify damaged data.
        String damage = repository.damage(layers, true);
        if (damage != null) {
            throw new IOException(damage);
        }
        String backing = repository.manifest().image(layers.getLast()).backing();
        String temporary = disk.file() + ".new";
        try (OpenImage top = Repository.openImage(repository.path(disk.file()));
                NewImage merged = repository.createImage(temporary, disk.sizeBytes(), backing)) {
            new CommitJob(top.connect(true), layers.size(), merged.disk()).run();
        }
        repository.replace(disk.file(), temporary, backing);
    }
}
