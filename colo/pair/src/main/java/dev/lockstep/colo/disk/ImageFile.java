package dev.lockstep.colo.disk;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.colo.Disks.Disk;
import java.io.IOException;
import java.io.RandomAccessFile;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFileAttributes;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The regular file that a node has opened as a disk. It shows whether the path still leads to that file, and restores
/// an image that a resync can overwrite. All methods block.
///
/// @param target the file that `path` leads to, without symbolic links
/// @param directoryKey identifies the directory of `target`
/// @param format the image format; empty if the image has options, such as a key, that a new image would lack
record ImageFile(Path path, Path target, PosixFileAttributes opened, Object directoryKey, String format) {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Describes the file of a disk that has just been opened; empty if the disk is not a regular file.
    static Optional<ImageFile> of(Disk disk, String format) throws IOException {
        Path path = disk.file();
        if (path == null || !Files.isRegularFile(path)) {
            return Optional.empty();
        }
        Path target = path.toRealPath();
        return Optional.of(new ImageFile(
                path,
                target,
                Files.readAttributes(target, PosixFileAttributes.class),
                Files.readAttributes(target.resolve("..").normalize(), PosixFileAttributes.class)
                        .fileKey(),
                path.equals(Path.of(disk.image())) ? format : ""));
    }

    private static @Nullable PosixFileAttributes attributes(Path file) throws IOException {
        try {
            return Files.readAttributes(file, PosixFileAttributes.class);
        } catch (NoSuchFileException _) {
            return null;
        }
    }

    /// An unmounted or moved directory says nothing about the image, and must not receive a new one.
    private boolean hasDirectory() throws IOException {
        PosixFileAttributes directory = attributes(target.resolve("..").normalize());
        return directory != null && directory.fileKey().equals(directoryKey);
    }

    private boolean isOpened(@Nullable PosixFileAttributes file) {
        return file != null && file.fileKey().equals(opened.fileKey());
    }

    /// Returns why the next start would not find the open image. Its content is still intact.
    Optional<String> findRemoval() throws IOException {
        PosixFileAttributes file = attributes(target);
        return isOpened(file) || !hasDirectory()
                ? Optional.empty()
                : Optional.of("%s has been %s".formatted(path, file == null ? "deleted" : "replaced by another file"));
    }

    /// Returns the damage if a raw image is shorter than its disk.
    Optional<String> findTruncation(long diskBytes) throws IOException {
        PosixFileAttributes file = attributes(target);
        return format.equals("raw") && file != null && isOpened(file) && file.size() <= diskBytes - SECTOR_BYTES
                ? Optional.of("%s has been truncated from %d to %d bytes".formatted(path, diskBytes, file.size()))
                : Optional.empty();
    }

    /// Leaves an image of the disk's size at the path, whose content is undefined. A truncated raw image is extended.
    /// A corrupt image, or another file, is kept with the suffix `.damaged`.
    ///
    /// @param corrupt whether the open image has reported damage
    void restore(long diskBytes, boolean corrupt) throws IOException {
        if (!hasDirectory()) {
            throw new IOException("its directory is missing; mount it, and restart this node");
        }
        boolean present = isOpened(attributes(target));
        if (present && format.equals("raw")) {
            setLength(target, diskBytes);
        } else if (!present || corrupt) {
            replace(diskBytes);
        }
    }

    private static void setLength(Path file, long bytes) throws IOException {
        try (RandomAccessFile image = new RandomAccessFile(file.toFile(), "rw")) {
            if (image.length() <= bytes - SECTOR_BYTES) {
                image.setLength(bytes);
                image.getChannel().force(true);
            }
        }
    }

    private void replace(long diskBytes) throws IOException {
        if (!format.equals("raw") && !format.equals("qcow2")) {
            throw new IOException("stop this node, replace the image with a new one of %d bytes, and start the node"
                    .formatted(diskBytes));
        }
        Path kept = Path.of(target + ".damaged");
        if (Files.exists(target) && Files.exists(kept)) {
            throw new IOException("%s is left from earlier damage; move or delete it".formatted(kept));
        }
        Path fresh = Path.of(target + ".restoring");
        Files.deleteIfExists(fresh);
        SideFiles.create(fresh, target);
        Files.setPosixFilePermissions(fresh, opened.permissions());
        if (format.equals("raw")) {
            setLength(fresh, diskBytes);
        } else {
            try (FileDevice file = FileDevice.open(FileOptions.of(fresh))) {
                Qcow2Creator.create(new Gate(file), null, CreateOptions.of(diskBytes));
                file.flush();
            }
        }
        if (Files.exists(target)) {
            Files.move(target, kept);
            LOG.warn("{} is kept as {}; delete it when the resync has ended", path, kept);
        }
        Files.move(fresh, target);
        DirectorySync.parentOf(target);
    }
}
