package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.file.CacheMode;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.SideFiles;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;

/// Every file operation that changes a repository. Tests override them to inject faults.
public class RepositoryFiles {
    /// Creates an empty file, which must not exist, with mode 0600.
    public static Path createPrivate(Path file) throws IOException {
        return Files.createFile(
                file, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
    }

    /// Creates a private file that belongs to the manifest's owner, so that a command run by root does not lock the
    /// repository's user out.
    public static Path createOwned(Path file) throws IOException {
        return SideFiles.copyOwner(file.resolveSibling(Manifest.FILE), createPrivate(file));
    }

    /// Creates an empty file, which must not exist, for an image. Direct I/O, where the file system has it, keeps
    /// a backup from displacing the page cache, and from leaving all of its writes to the final flush.
    public BlockDevice create(Path file) throws IOException {
        FileOptions options = FileOptions.of(createOwned(file));
        try {
            return FileDevice.open(options.with(CacheMode.NONE));
        } catch (BlockException _) {
            return FileDevice.open(options);
        }
    }

    /// Writes a file durably, replacing any file of that name.
    public void write(Path file, byte[] bytes) throws IOException {
        try {
            Simulation.access(file, bytes.length);
            Files.deleteIfExists(file);
            Files.write(createOwned(file), bytes, StandardOpenOption.WRITE, StandardOpenOption.SYNC);
        } catch (IOException e) {
            throw new IOException("cannot write %s: %s".formatted(file, FileErrors.describe(e)), e);
        }
    }

    public void rename(Path from, Path to) throws IOException {
        Files.move(from, to, StandardCopyOption.ATOMIC_MOVE);
    }

    public void delete(Path file) throws IOException {
        Files.deleteIfExists(file);
    }

    /// Makes the entries of the directory that contains `file` durable.
    public void syncDirectory(Path file) throws IOException {
        DirectorySync.parentOf(file);
    }
}
