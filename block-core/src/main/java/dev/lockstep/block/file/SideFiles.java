package dev.lockstep.block.file;

import dev.lockstep.block.AtomicFile;
import java.io.IOException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileAttribute;
import java.nio.file.attribute.PosixFilePermissions;
import org.jspecify.annotations.Nullable;

/// Gives the files that belong to an image its owner and mode, so that every user of the image can use them too.
///
/// The image is a file or a block device. If it is null or missing, the new file's directory takes its place. A
/// directory passes on only its owner and its group.
///
/// @hidden
public final class SideFiles {
    private static final FileAttribute<?> PRIVATE_FILE = permissions("rw-------");
    private static final FileAttribute<?> PRIVATE_DIRECTORY = permissions("rwx------");

    private SideFiles() {}

    private static FileAttribute<?> permissions(String text) {
        return PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString(text));
    }

    /// Creates an empty file with the access rights of an image. Its owner can always write it.
    ///
    /// @throws IOException also if the name exists, even as a symbolic link
    public static void create(Path file, @Nullable Path image) throws IOException {
        Path model = model(image, file);
        Path created = Files.isDirectory(model) ? Files.createFile(file) : Files.createFile(file, PRIVATE_FILE);
        AtomicFile.copyAccess(model, created, mode -> mode | 0600);
    }

    /// Calls [#create] unless the name exists, and returns the file.
    public static Path createIfMissing(Path file, @Nullable Path image) throws IOException {
        try {
            create(file, image);
        } catch (FileAlreadyExistsException _) {
            // It keeps its access rights.
        }
        return file;
    }

    /// Creates a missing file `NAME.SUFFIX` with the access rights of `NAME`, which is an image or one of its files.
    public static Path createIfMissing(Path file) throws IOException {
        return createIfMissing(file, withoutSuffix(file));
    }

    /// Gives a new file `NAME.SUFFIX` the access rights of `NAME`.
    public static void inheritAccess(Path file) {
        AtomicFile.copyAccess(model(withoutSuffix(file), file), file, mode -> mode | 0600);
    }

    /// Creates a directory and its parents, as far as they are missing, for the users of an image. Without an image,
    /// only the owner has access.
    public static Path createDirectories(Path directory, @Nullable Path image) throws IOException {
        Path parent = directory.toAbsolutePath().getParent();
        if (parent != null && !Files.isDirectory(directory)) {
            if (Files.notExists(parent)) {
                createDirectories(parent, image);
            }
            Files.createDirectories(directory, PRIVATE_DIRECTORY);
            AtomicFile.copyAccess(model(image, directory), directory, mode -> mode | ((mode & 0044) >> 2) | 0700);
        }
        return directory;
    }

    /// Gives a new file the access rights of an image, if that is a regular file.
    public static void copyAccess(Path image, Path file) {
        if (Files.isRegularFile(image)) {
            AtomicFile.copyAccess(image, file, mode -> mode);
        }
    }

    /// Gives a new file the owner and the group of an image, and leaves its mode.
    public static Path copyOwner(@Nullable Path image, Path file) {
        AtomicFile.copyAccess(model(image, file), file, null);
        return file;
    }

    private static Path withoutSuffix(Path file) {
        return file.resolveSibling(String.valueOf(file.getFileName()).replaceFirst("\\.[^.]*$|^[^.]*$", ""));
    }

    private static Path model(@Nullable Path image, Path file) {
        return image != null && Files.exists(image)
                ? image
                : file.toAbsolutePath().resolveSibling(".");
    }
}
