package dev.lockstep.block.file;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.FileAttribute;
import java.nio.file.attribute.PosixFilePermissions;
import java.nio.file.attribute.UserPrincipal;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Gives the files that belong to an image its owner and mode, so that every user of the image can use them too.
///
/// The image is a file or a block device. If it is null or missing, the new file's directory takes its place. A
/// directory passes on only its owner and its group, and the file gets mode 0600.
public final class SideFiles {
    private static final FileAttribute<?> PRIVATE_FILE = permissions("rw-------");
    private static final FileAttribute<?> PRIVATE_DIRECTORY = permissions("rwx------");
    private static final Duration LOOKUP_TIMEOUT = Duration.ofSeconds(2);
    private static final int ATTRIBUTE_BYTES_MAX = 64 << 10;
    private static final String ACCESS_LIST = "system.posix_acl_access";

    private SideFiles() {}

    private static FileAttribute<?> permissions(String text) {
        return PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString(text));
    }

    /// Creates an empty file with the access rights of an image. Its owner can always write it.
    ///
    /// @throws IOException also if the name exists, even as a symbolic link
    public static void create(Path file, @Nullable Path image) throws IOException {
        AtomicFile.copyAccess(model(image, file), Files.createFile(file, PRIVATE_FILE), mode -> mode | 0600);
    }

    /// Creates the empty file of a new image. It gets the access rights of its first source if that is a regular file,
    /// and mode 0600 otherwise. It is at no time readable for more users, and its owner can always write it.
    /// The umask limits the rights of other users, and excludes the group if it does not let that read.
    ///
    /// @param sources the files and devices whose data the image receives or depends on, the top image first
    /// @throws IOException also if the name exists, even as a symbolic link
    public static void createImage(Path file, List<Path> sources) throws IOException {
        int umask = FileCalls.call(() -> Files.readAllLines(Path.of("/proc/self/status"), ISO_8859_1)).stream()
                .filter(line -> line.startsWith("Umask:"))
                .mapToInt(line ->
                        Integer.parseInt(line.substring("Umask:".length()).strip(), 8))
                .findFirst()
                .orElse(0);
        createImage(file, sources, (umask & 0040) == 0 ? umask & 0007 : 0077);
    }

    /// Creates a file as [#createImage(Path, List)] does, without the bits of `mask` instead of those of the umask.
    public static void createImage(Path file, List<Path> sources, int mask) throws IOException {
        // A quorum's child may be missing, or hang.
        List<Path> present = sources.stream()
                .filter(it ->
                        FileCalls.testWithin(List.of(SideFiles.class, it), LOOKUP_TIMEOUT, () -> Files.exists(it)))
                .toList();
        FileCalls.run(() -> {
            boolean hasModel = !present.isEmpty() && Files.isRegularFile(present.getFirst());
            int allowed = hasModel ? allowedMode(present) & ~mask : 0;
            Files.createFile(file, PRIVATE_FILE);
            if (allowed != 0) {
                AtomicFile.copyAccess(present.getFirst(), file, mode -> (mode & allowed) | 0600);
            }
        });
    }

    /// Returns the bits of the first source's mode that expose no other source, or 0 if its owner may not read one.
    private static int allowedMode(List<Path> sources) throws IOException {
        Map<String, Object> first = Files.readAttributes(sources.getFirst(), "unix:uid,gid");
        // With an access control list, the group's bits are the most that any entry has, not the rights of the group.
        int allowed = hasAccessList(sources.getFirst()) ? 0707 : 0777;
        for (Path source : sources.subList(1, sources.size())) {
            Map<String, Object> other = Files.readAttributes(source, "unix:uid,gid,mode");
            int mode = (int) Objects.requireNonNull(other.get("mode"));
            if ((mode & 0004) != 0) {
                continue;
            }
            if ((mode & 0040) != 0 && Objects.equals(first.get("gid"), other.get("gid")) && !hasAccessList(source)) {
                allowed &= 0770;
            } else {
                allowed &= Objects.equals(first.get("uid"), other.get("uid")) ? 0700 : 0;
            }
        }
        return allowed;
    }

    /// A file whose drive hangs counts as having a list.
    private static boolean hasAccessList(Path file) {
        return !FileCalls.testWithin(List.of(ACCESS_LIST, file), LOOKUP_TIMEOUT, () -> {
            try (Arena arena = Arena.ofConfined()) {
                return Libc.call("getxattr", Libc.text(arena, file.toString()), Libc.text(arena, ACCESS_LIST)) <= 0;
            }
        });
    }

    /// Creates an empty file that is to replace another, with its owner, group, mode, ACL and SELinux label.
    ///
    /// @throws IOException also if this user cannot give it that owner and group
    public static void createReplacement(Path file, Path old) throws IOException {
        Files.createFile(file, PRIVATE_FILE);
        copyOwner(old, file);
        if (!Files.readAttributes(file, "unix:uid,gid").equals(Files.readAttributes(old, "unix:uid,gid"))) {
            throw new IOException("only root can give it the owner and the group of the old file");
        }
        // The ACL precedes the mode, whose group bits are only its mask.
        if (!copyAttribute(ACCESS_LIST, old, file)) {
            throw new IOException("it cannot get the ACL of the old file");
        }
        boolean _ = copyAttribute("security.selinux", old, file);
        copyAccess(old, file);
    }

    /// Copies an extended attribute, or removes it if the model has none. Returns false if it cannot be set.
    private static boolean copyAttribute(String name, Path model, Path file) {
        try (Arena arena = Arena.ofConfined()) {
            long key = Libc.text(arena, name);
            long value = arena.allocate(ATTRIBUTE_BYTES_MAX).address();
            long target = Libc.text(arena, file.toString());
            int length = Libc.call("getxattr", Libc.text(arena, model.toString()), key, value, ATTRIBUTE_BYTES_MAX);
            if (length < 0) {
                int _ = Libc.call("lremovexattr", target, key);
                return true;
            }
            return Libc.call("lsetxattr", target, key, value, length, 0) == 0;
        }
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

    /// Fails if a stranger may have made an image's side file. In a sticky directory such as `/tmp`, users who cannot
    /// replace an image can create files beside it.
    public static void requireTrusted(Path file, Path image) throws IOException {
        UserPrincipal owner = Files.getOwner(file, LinkOption.NOFOLLOW_LINKS);
        if (((int) Files.getAttribute(file.resolveSibling(""), "unix:mode") & 01000) != 0
                && !owner.equals(Files.getOwner(Path.of("/proc/self")))
                && !owner.equals(Files.getOwner(image))) {
            throw new IOException("it belongs to " + owner);
        }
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
