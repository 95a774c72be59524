package dev.lockstep.backup;

import dev.lockstep.block.Closer;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Instant;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Adds one backup to a repository. The caller writes each disk, and then commits. Closing the writer without a commit
/// removes what was written.
public final class BackupWriter implements AutoCloseable {
    private final Repository repository;
    private final int id;
    private final Map<String, ImageWriter> images = new LinkedHashMap<>();
    private final Closer resources = new Closer();
    private final boolean hasAttachments;
    private boolean committed;

    /// A disk of the new backup.
    ///
    /// @param backing the image on which an increment builds; null for a full backup
    public record Target(
            String name, long sizeBytes, @Nullable String backing) {}

    /// Creates the images. They are encrypted if the repository has a key.
    ///
    /// @param id the result of [Repository#nextId]
    /// @param attachments small files by name
    public BackupWriter(
            Repository repository, int id, List<Target> targets, Map<String, byte[]> attachments, boolean compress)
            throws IOException {
        if (compress && repository.hasKey()) {
            throw new IOException("qcow2 cannot compress an encrypted image; choose either compression or encryption");
        }
        this.repository = repository;
        this.id = id;
        hasAttachments = !attachments.isEmpty();
        List<NewImage> planned = new ArrayList<>();
        for (Target target : targets) {
            planned.add(new NewImage(
                    file(target.name()), target.sizeBytes(), target.backing(), compress, repository.hasKey()));
        }
        byte[] archive = hasAttachments ? Attachments.pack(attachments) : new byte[0];
        if (hasAttachments) {
            planned.add(new NewImage(Attachments.fileName(id), archive.length, null, false, repository.hasKey()));
        }
        List<String> files = planned.stream().map(NewImage::file).toList();
        if (Set.copyOf(files).size() < files.size()) {
            throw new IOException("cannot write %s: two images have the same name. Rename a disk".formatted(files));
        }
        try {
            repository.announce(id, files);
            for (NewImage image : planned) {
                images.put(image.file(), resources.add(repository.create(image)));
            }
            if (hasAttachments) {
                image(Attachments.fileName(id)).write(0, ByteBuffer.wrap(archive), WriteFlag.NONE);
            }
        } catch (IOException | RuntimeException e) {
            close();
            throw e;
        }
    }

    /// Returns the name of a disk's image.
    public String file(String disk) {
        return Manifest.fileName(id, disk);
    }

    /// Returns a disk to write to. It keeps the first data for each cluster of 64 KiB, which must be written whole or
    /// not at all. It cannot be read.
    public Gate disk(String name) {
        return new Gate(image(file(name)));
    }

    private ImageWriter image(String file) {
        return Objects.requireNonNull(images.get(file));
    }

    /// Fails the writes that wait for the storage, so that the caller can stop its copy. No commit may follow.
    public void cancel() {
        images.values().forEach(ImageWriter::cancel);
    }

    /// Throws the first error that a write to a disk has met. An NBD client receives only its error code.
    public void checkWrites() throws IOException {
        for (ImageWriter image : images.values()) {
            image.flush();
        }
    }

    /// Completes the images, and returns the backup once the manifest lists it durably.
    ///
    /// @param disks one for each target
    /// @param sourceId see [Manifest.Backup]
    /// @param earlier the repository's other backups
    public Manifest.Backup commit(
            Instant time, List<Manifest.Disk> disks, @Nullable String sourceId, List<Manifest.Backup> earlier)
            throws IOException {
        Map<String, Manifest.Image> written = new HashMap<>();
        for (Map.Entry<String, ImageWriter> image : images.entrySet()) {
            written.put(image.getKey(), image.getValue().finish());
        }
        Manifest.Backup backup = new Manifest.Backup(
                id,
                time.truncatedTo(ChronoUnit.SECONDS).toString(),
                false,
                disks,
                sourceId,
                hasAttachments ? Attachments.fileName(id) : null);
        repository.commit(Stream.concat(earlier.stream(), Stream.of(backup)).toList(), written);
        committed = true;
        return backup;
    }

    @Override
    public void close() throws IOException {
        try {
            resources.close();
        } finally {
            if (!committed) {
                Interruption.attempt(repository::cleanUp);
            }
        }
    }
}
