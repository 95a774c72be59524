package dev.lockstep.cli.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.FolderSync;
import dev.lockstep.cli.common.Failure;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.StandardOpenOption;

/// Every file operation that changes a repository. Tests override them to inject faults.
class RepositoryFiles {
    /// Creates an empty file, which must not exist, for an image.
    BlockDevice create(Path file) throws IOException {
        return FileDevice.create(FileOptions.of(file), 0);
    }

    /// Writes a file durably, replacing its contents.
    void write(Path file, byte[] bytes) throws IOException {
        try {
            Files.write(
                    file,
                    bytes,
                    StandardOpenOption.CREATE,
                    StandardOpenOption.TRUNCATE_EXISTING,
                    StandardOpenOption.WRITE,
                    StandardOpenOption.SYNC);
        } catch (IOException e) {
            throw new IOException("cannot write %s: %s".formatted(file, Failure.sentence(e)), e);
        }
    }

    void rename(Path from, Path to) throws IOException {
        Files.move(from, to, StandardCopyOption.ATOMIC_MOVE);
    }

    void delete(Path file) throws IOException {
        Files.deleteIfExists(file);
    }

    /// Makes the entries of the directory that contains `file` durable.
    void syncDirectory(Path file) throws IOException {
        FolderSync.around(file);
    }
}
