package dev.lockstep.block.file;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.nio.file.FileSystemException;
import java.nio.file.Files;
import java.nio.file.Path;

/// Creates the files that belong to an image, so that every user who can write the image can write them too.
///
/// @hidden
public final class SideFiles {
    private static final int READ_WRITE = 0666;
    private static final int OWNER_READ_WRITE = 0600;

    private SideFiles() {}

    /// Creates an empty file with the owner, the group and the mode of an image, as far as this process may set them.
    ///
    /// @param image a file or a block device; a directory passes on only its owner and its group
    /// @throws IOException also if the name exists, even as a symbolic link
    public static void create(Path file, Path image) throws IOException {
        Files.createFile(file);
        if (!Files.isDirectory(image)) {
            set(file, "unix:mode", ((int) Files.getAttribute(image, "unix:mode") & READ_WRITE) | OWNER_READ_WRITE);
        }
        set(file, "unix:gid", Files.getAttribute(image, "unix:gid"));
        set(file, "unix:uid", Files.getAttribute(image, "unix:uid"));
    }

    private static void set(Path file, String attribute, Object value) throws IOException {
        try {
            Files.setAttribute(file, attribute, value, NOFOLLOW_LINKS);
        } catch (FileSystemException _) {
            // Only root can give a file away, and some file systems have no owners.
        }
    }
}
