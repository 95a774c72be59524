package dev.lockstep.cluster.access;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.DirectorySync;
import java.io.IOException;
import java.nio.file.DirectoryNotEmptyException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Deque;
import java.util.Objects;
import java.util.concurrent.ConcurrentLinkedDeque;
import org.jspecify.annotations.Nullable;

/// Creates the files of a host's set-up, and removes them again if the set-up fails. Each file appears whole or not
/// at all, also after a power failure. [#undo] may run on a shutdown hook.
public final class SetupFiles {
    /// The files and directories that did not exist before, the newest first.
    private final Deque<Path> created = new ConcurrentLinkedDeque<>();

    /// Creates a directory and its missing parents.
    public void createDirectory(Path directory) throws IOException {
        if (Files.isDirectory(directory)) {
            return;
        }
        createDirectory(Objects.requireNonNull(directory.getParent()));
        created.push(Files.createDirectory(directory));
        // The umask must not hide the directory from a service. The inherited set-group-ID bit is kept.
        Files.setAttribute(directory, "unix:mode", (int) Files.getAttribute(directory, "unix:mode") | 0755);
        DirectorySync.parentOf(directory);
    }

    /// Writes a file that all users may read.
    public void write(Path file, String text) throws IOException {
        write(file, text, "rw-r--r--", null);
    }

    /// Writes a file that only its owner and the members of `group` may read.
    ///
    /// @param group null for none
    public void writeSecret(Path file, String text, @Nullable String group) throws IOException {
        write(file, text, group == null ? "rw-------" : "rw-r-----", group);
    }

    private void write(Path file, String text, String mode, @Nullable String group) throws IOException {
        createDirectory(Objects.requireNonNull(file.getParent()));
        AtomicFile.replace(file, unfinished -> {
            Files.deleteIfExists(unfinished);
            Files.createFile(
                    unfinished, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rw-------")));
            Files.writeString(unfinished, text, StandardOpenOption.WRITE);
            if (group != null) {
                Files.setAttribute(
                        unfinished,
                        "posix:group",
                        file.getFileSystem().getUserPrincipalLookupService().lookupPrincipalByGroupName(group));
            }
            Files.setPosixFilePermissions(unfinished, PosixFilePermissions.fromString(mode));
            if (Files.notExists(file)) {
                created.push(file);
            }
        });
    }

    /// Records a file that other code has created.
    public void addCreated(Path file) {
        created.push(file);
    }

    /// Removes what was created. A directory that has other files by now is kept.
    public void undo() throws IOException {
        for (Path path = created.poll(); path != null; path = created.poll()) {
            try {
                Files.deleteIfExists(path);
            } catch (DirectoryNotEmptyException _) {
                // The service has begun to use it.
            }
        }
    }
}
