package dev.lockstep.block;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.List;
import java.util.function.IntUnaryOperator;
import org.jspecify.annotations.Nullable;

/// Replaces files atomically and durably. After a power failure, a file has either its old or its new content.
public final class AtomicFile {
    private AtomicFile() {}

    /// The new content of a file.
    public interface Content {
        /// Writes the content to a temporary file, and sets its owner and permissions. An earlier attempt may have
        /// left that file behind. It may run on another thread, as [FileCalls] describes.
        void writeTo(Path temporary) throws IOException;
    }

    /// Creates or replaces a text file, as [#replace(Path, Content)] does.
    public static void replace(Path file, String text) throws IOException {
        replace(file, temporary -> Files.writeString(temporary, text));
    }

    /// Creates or replaces a file through the temporary file `FILE.new`. One thread at a time may do so.
    public static void replace(Path file, Content content) throws IOException {
        replace(file, file.resolveSibling(file.getFileName() + ".new"), content);
    }

    /// Creates or replaces a file through a temporary file in the same directory, which is deleted after a failure.
    public static void replace(Path file, Path temporary, Content content) throws IOException {
        FileCalls.run(() -> {
            try {
                content.writeTo(temporary);
                DirectorySync.withMetadata(temporary);
                rename(temporary, file);
            } catch (IOException | RuntimeException e) {
                boolean _ = Files.isRegularFile(temporary) && temporary.toFile().delete();
                throw e;
            }
        });
    }

    /// Gives a new file the owner, the group and the mode of a model, as far as this user may. A directory passes on no
    /// mode. Packages above `block.file` use `SideFiles` instead.
    ///
    /// @param mode derives the new file's mode from the model's; null to leave it
    public static void copyAccess(Path model, Path file, @Nullable IntUnaryOperator mode) {
        boolean hasMode = mode != null && !Files.isDirectory(model);
        for (String name : hasMode ? List.of("gid", "mode", "uid") : List.of("gid", "uid")) {
            try {
                int value = (int) Files.getAttribute(model, "unix:" + name);
                if (mode != null && name.equals("mode")) {
                    value = mode.applyAsInt(modeFor(file, model, value & 0777));
                }
                Files.setAttribute(file, "unix:" + name, value, NOFOLLOW_LINKS);
            } catch (IOException _) {
                // Only root can give a file away, and some file systems have no owners.
            }
        }
    }

    /// Returns a model's mode for a file. If the file has another group, that gets only the rights of all users.
    private static int modeFor(Path file, Path model, int mode) throws IOException {
        boolean hasGroup = Files.getAttribute(model, "unix:gid").equals(Files.getAttribute(file, "unix:gid"));
        int everyone = mode & (mode >> 3) & 07;
        return hasGroup ? mode : (mode & 0700) | (everyone << 3) | everyone;
    }

    /// Renames a file or a directory within its directory. The caller has made its content durable.
    public static void rename(Path from, Path to) throws IOException {
        FileCalls.run(() -> DirectorySync.parentOf(Files.move(from, to, StandardCopyOption.ATOMIC_MOVE)));
    }
}
