package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// A backup of disks that do not change, such as snapshots, and that share one instant.
///
/// @param sourceId identifies the snapshot, so that the next backup can build on this one
/// @param attachments small files by name
/// @hidden
public record SnapshotBackup(
        String sourceId, Instant time, List<Disk> disks, Map<String, byte[]> attachments, boolean compress) {
    /// Copies whole clusters of the new image, and only the ranges that the source selects.
    static final CopyOptions COPY_OPTIONS = new CopyOptions(
            CopyOptions.REQUEST_BYTES_DEFAULT,
            CopyOptions.WORKERS_DEFAULT,
            ImageLayout.CLUSTER_BYTES,
            ImageLayout.CLUSTER_BYTES,
            true,
            false,
            false,
            true,
            true);

    /// A disk to back up.
    ///
    /// @param history the same in all backups of this disk, and in those of no other; the retention counts by it
    /// @param device is only read, and is not closed
    /// @param baseId the source ID of the backup that `changes` refer to; null for a full backup
    public record Disk(
            String name,
            String history,
            BlockDevice device,
            @Nullable String baseId,
            @Nullable Changes changes) {}

    /// The ranges in which a disk may differ from its base.
    public interface Changes {
        /// Returns the next ranges from an offset on, in ascending order; none at the end.
        List<Extent> from(long offset) throws IOException;
    }

    /// Receives the course of a backup.
    public interface Listener {
        /// Receives the reason for a full backup.
        void report(String message);

        /// Receives the position in the disks, about once a second.
        default void progress(long doneBytes, long totalBytes) {}
    }

    /// Writes the backup, and returns it once the manifest lists it durably. A disk is backed up incrementally if its
    /// newest backup has the source ID `baseId` and its chain can be continued. An interrupt cancels the backup.
    ///
    /// @param repository open for writing
    public Manifest.Backup writeTo(Repository repository, Listener listener) throws IOException, InterruptedException {
        try {
            repository.cleanUp();
            repository.checkKey();
            List<BackupWriter.Target> targets = new ArrayList<>();
            for (Disk disk : disks) {
                targets.add(
                        new BackupWriter.Target(disk.name(), disk.device().size(), base(repository, disk, listener)));
            }
            try (BackupWriter writer =
                    new BackupWriter(repository, repository.nextId(), targets, attachments, compress)) {
                return writer.commit(
                        time,
                        copy(writer, targets, listener),
                        sourceId,
                        repository.manifest().backups());
            }
        } catch (IOException e) {
            Interruption.check();
            throw e;
        }
    }

    /// Returns the image on which a disk's increment builds, or null.
    private static @Nullable String base(Repository repository, Disk disk, Listener listener)
            throws IOException, InterruptedException {
        Manifest manifest = repository.manifest();
        Manifest.Disk previous = manifest.head(disk.history());
        String obstacle;
        if (previous == null) {
            obstacle = "this is the first backup of %s in this repository".formatted(disk.name());
        } else if (disk.baseId() == null
                || disk.changes() == null
                || !disk.baseId().equals(manifest.backupOf(previous).sourceId())) {
            obstacle = "the changes of %s since its last backup are not known".formatted(disk.name());
        } else if (previous.sizeBytes() != disk.device().size()) {
            obstacle = "the size of %s has changed".formatted(disk.name());
        } else {
            obstacle = repository.chainObstacle(disk.name(), previous);
            if (obstacle == null) {
                return previous.file();
            }
        }
        listener.report("full backup: " + obstacle);
        return null;
    }

    private List<Manifest.Disk> copy(BackupWriter writer, List<BackupWriter.Target> targets, Listener listener)
            throws IOException, InterruptedException {
        long total = targets.stream().mapToLong(BackupWriter.Target::sizeBytes).sum();
        long done = 0;
        List<Manifest.Disk> copied = new ArrayList<>();
        for (int index = 0; index < disks.size(); index++) {
            Disk disk = disks.get(index);
            long size = disk.device().size();
            long before = done;
            DeviceCopy copy = new DeviceCopy(
                    select(disk, targets.get(index).backing() == null ? null : disk.changes()),
                    writer.disk(disk.name()),
                    size,
                    COPY_OPTIONS);
            Interruption.copy(copy, writer::cancel, () -> listener.progress(before + copy.doneBytes(), total));
            Interruption.check();
            done += size;
            listener.progress(done, total);
            copied.add(new Manifest.Disk(
                    disk.name(), size, writer.file(disk.name()), List.of(), disk.history(), disk.history()));
        }
        return copied;
    }

    /// Returns a view that selects the clusters with changes, or without `changes` all of them.
    private static Gate select(Disk disk, @Nullable Changes changes) throws IOException {
        Gate source = Gate.readOnly(disk.device());
        if (changes == null) {
            return new Gate(new Selection(source, extent -> new Selection.Part(extent.length(), true)));
        }
        ClusterBitmap changed = new ClusterBitmap(ImageLayout.GEOMETRY.clusters(source.size()));
        for (List<Extent> ranges = changes.from(0);
                !ranges.isEmpty();
                ranges = ranges.getLast().end() < source.size()
                        ? changes.from(ranges.getLast().end())
                        : List.of()) {
            for (Extent range : ranges) {
                long end = Math.min(changed.size(), ImageLayout.GEOMETRY.clusters(range.end()));
                long _ = changed.set(Math.min(end, ImageLayout.GEOMETRY.cluster(range.offset())), end);
            }
        }
        return new Gate(new Selection(
                source,
                extent -> Selection.marked(extent, changed, ImageLayout.CLUSTER_BYTES),
                changed,
                ImageLayout.CLUSTER_BYTES));
    }
}
