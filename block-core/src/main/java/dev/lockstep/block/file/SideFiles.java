package dev.lockstep.block.file;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;

/// Gives the files that belong to an image its owner and mode, so that every user of the image can use them too.
///
/// @hidden
public final class SideFiles {
    private SideFiles() {}

    /// Creates an empty file with the access rights of an image. Its owner can always write it.
    ///
    /// @param image a file or a block device; a directory passes on only its owner and its group
    /// @throws IOException also if the name exists, even as a symbolic link
    public static void create(Path file, Path image) throws IOException {
        Files.createFile(file);
        copy(image, file, 0600);
    }

    /// Gives a new file the access rights of an image, if that is a regular file.
    public static void copyAccess(Path image, Path file) {
        if (Files.isRegularFile(image)) {
            copy(image, file, 0);
        }
    }

    private static void copy(Path image, Path file, int addedMode) {
        for (String name : Files.isDirectory(image) ? List.of("gid", "uid") : List.of("gid", "mode", "uid")) {
            try {
                int value = (int) Files.getAttribute(image, "unix:" + name);
                Files.setAttribute(
                        file, "unix:" + name, name.equals("mode") ? (value & 0777) | addedMode : value, NOFOLLOW_LINKS);
            } catch (IOException _) {
                // Only root can give a file away, and some file systems have no owners.
            }
        }
    }
}
