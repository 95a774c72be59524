package dev.lockstep.cluster.volume;

import static java.nio.file.LinkOption.NOFOLLOW_LINKS;

import java.io.IOException;
import java.nio.file.FileAlreadyExistsException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFileAttributes;
import java.nio.file.attribute.PosixFilePermission;
import java.nio.file.attribute.PosixFilePermissions;

/// The paths at which a host exports the volumes as vhost-user-blk devices.
public final class VhostSockets {
    private VhostSockets() {}

    /// Returns the directory of the sockets: `cluster.vhost` beside the NBD socket `cluster.sock`.
    public static Path directory(Path nbdSocket) {
        return Path.of(nbdSocket.toString().replaceFirst("\\.sock$", "") + ".vhost");
    }

    /// Creates the directory, for the owner of the NBD socket alone, unless it exists.
    ///
    /// @throws IOException also if another user, or a symbolic link, has taken its name
    public static void createDirectory(Path nbdSocket) throws IOException {
        Path directory = directory(nbdSocket);
        try {
            Files.createDirectory(
                    directory, PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
        } catch (FileAlreadyExistsException e) {
            PosixFileAttributes found = Files.readAttributes(directory, PosixFileAttributes.class, NOFOLLOW_LINKS);
            if (!found.isDirectory() || !found.owner().equals(Files.getOwner(nbdSocket))) {
                throw new IOException("%s is not a directory of the service's user; remove it".formatted(directory), e);
            }
        }
    }

    /// Opens the directory to exactly those users who may connect to the NBD socket.
    public static void share(Path nbdSocket) throws IOException {
        createDirectory(nbdSocket);
        Path directory = directory(nbdSocket);
        PosixFileAttributes socket = Files.readAttributes(nbdSocket, PosixFileAttributes.class);
        // The group comes first, so that the old group never gets the new permissions.
        Files.setAttribute(directory, "posix:group", socket.group());
        Files.setPosixFilePermissions(
                directory,
                PosixFilePermissions.fromString("rwx"
                        + (socket.permissions().contains(PosixFilePermission.GROUP_WRITE) ? "r-x" : "---")
                        + (socket.permissions().contains(PosixFilePermission.OTHERS_WRITE) ? "r-x" : "---")));
    }

    /// Returns the socket of a volume.
    public static Path of(Path nbdSocket, String volume) {
        return directory(nbdSocket).resolve(volume);
    }
}
