package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.SalvagingReader;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;

/// A backup of disks that do not change, such as snapshots, and that share one instant.
///
/// @param sourceId identifies the snapshot, so that the next backup can build on this one
/// @param attachments small files by name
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
    /// @param source see [Manifest.Disk]
    /// @param device is only read, and is not closed
    /// @param baseId the source ID of the backup that `changes` refer to; null for a full backup
    public record Disk(
            String name,
            String history,
            String source,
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
        /// Receives the reason for a full backup, and the blocks that are lost.
        void report(String message);

        /// Receives the position in the disks, about once a second.
        default void progress(long doneBytes, long totalBytes) {}
    }

    /// Writes the backup, and returns it once the manifest lists it durably. A disk is backed up incrementally if its
    /// newest backup has the source ID `baseId` and its chain can be continued. An interrupt cancels the backup.
    /// A few unreadable blocks do not fail it, and are [recorded][Manifest.Disk#lost].
    ///
    /// @param repository open for writing
    public Manifest.Backup writeTo(Repository repository, Listener listener) throws IOException, InterruptedException {
        try {
            repository.cleanUp();
            repository.checkKey(repository
                    .manifest()
                    .encryptedImages(disks.stream()
                            .findFirst()
                            .map(it -> Manifest.Disk.cluster(it.history(), it.source()))
                            .orElse(null)));
            List<BackupWriter.Target> targets = new ArrayList<>();
            for (Disk disk : disks) {
                targets.add(
                        new BackupWriter.Target(disk.name(), disk.device().size(), base(repository, disk, listener)));
            }
            Pruner.mergeBeforeBackup(
                    repository,
                    disks.stream().map(Disk::history).collect(Collectors.toSet()),
                    () -> bytesMax(targets),
                    listener::report);
            try (BackupWriter writer =
                    new BackupWriter(repository, repository.nextId(), targets, attachments, compress)) {
                Manifest.Backup backup = writer.commit(
                        time,
                        copy(repository.manifest(), writer, targets, listener),
                        sourceId,
                        repository.manifest().backups());
                backup.disks().stream()
                        .map(repository.manifest()::loss)
                        .filter(Objects::nonNull)
                        .forEach(loss -> listener.report("warning: " + loss));
                return backup;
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

    /// Returns how much data the backup copies at most.
    private long bytesMax(List<BackupWriter.Target> targets) throws IOException {
        long bytes = 0;
        for (int index = 0; index < disks.size(); index++) {
            Disk disk = disks.get(index);
            Changes changes = disk.changes();
            bytes += targets.get(index).backing() == null || changes == null
                    ? Delta.allocatedBytes(disk.device(), 0)
                    : changed(changes, disk.device().size()).count() * ImageLayout.CLUSTER_BYTES;
        }
        return bytes;
    }

    private List<Manifest.Disk> copy(
            Manifest manifest, BackupWriter writer, List<BackupWriter.Target> targets, Listener listener)
            throws IOException, InterruptedException {
        long total = targets.stream().mapToLong(BackupWriter.Target::sizeBytes).sum();
        long done = 0;
        List<Manifest.Disk> copied = new ArrayList<>();
        for (int index = 0; index < disks.size(); index++) {
            Disk disk = disks.get(index);
            long size = disk.device().size();
            long before = done;
            SalvagingReader source =
                    new SalvagingReader(Gate.readOnly(disk.device()), e -> e.kind() == BlockException.Kind.IO);
            Manifest.Disk base = targets.get(index).backing() == null ? null : manifest.head(disk.history());
            DeviceCopy copy = new DeviceCopy(
                    select(Gate.readOnly(source), base, disk.changes()), writer.disk(disk.name()), size, COPY_OPTIONS);
            Interruption.copy(copy, writer::cancel, () -> listener.progress(before + copy.doneBytes(), total));
            Interruption.check();
            source.confirmLost();
            done += size;
            listener.progress(done, total);
            copied.add(new Manifest.Disk(
                    disk.name(),
                    size,
                    writer.file(disk.name()),
                    List.of(),
                    disk.history(),
                    disk.source(),
                    source.lost().stream()
                            .map(it -> new Manifest.Range(it.offset(), it.length()))
                            .toList(),
                    /* sourceEncrypted= */ false));
        }
        return copied;
    }

    /// Returns a view that selects the clusters that have changed or that the base lacks, or without a base all.
    private static Gate select(Gate source, Manifest.@Nullable Disk base, @Nullable Changes changes)
            throws IOException {
        if (base == null || changes == null) {
            return new Gate(new Selection(source, extent -> new Selection.Part(extent.length(), true)));
        }
        ClusterBitmap changed = changed(changes, source.size());
        base.lost().forEach(range -> mark(changed, range.offset(), range.end()));
        return new Gate(new Selection(
                source,
                extent -> Selection.marked(extent, changed, ImageLayout.CLUSTER_BYTES),
                changed,
                ImageLayout.CLUSTER_BYTES));
    }

    private static ClusterBitmap changed(Changes changes, long diskBytes) throws IOException {
        ClusterBitmap changed = new ClusterBitmap(ImageLayout.GEOMETRY.clusters(diskBytes));
        for (List<Extent> ranges = changes.from(0);
                !ranges.isEmpty();
                ranges = ranges.getLast().end() < diskBytes
                        ? changes.from(ranges.getLast().end())
                        : List.of()) {
            ranges.forEach(range -> mark(changed, range.offset(), range.end()));
        }
        return changed;
    }

    private static void mark(ClusterBitmap clusters, long offset, long end) {
        long limit = Math.min(clusters.size(), ImageLayout.GEOMETRY.clusters(end));
        long _ = clusters.set(Math.min(limit, ImageLayout.GEOMETRY.cluster(offset)), limit);
    }
}
