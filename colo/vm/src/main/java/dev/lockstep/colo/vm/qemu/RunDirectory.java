package dev.lockstep.colo.vm.qemu;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;

/// The directory with the sockets of one virtual machine.
///
/// QEMU's sockets are in a subdirectory. The links `console` and `qmp` point to two of them while the
/// guest is active on this host, so that nobody operates a standby guest by mistake.
public record RunDirectory(Path root) {
    private static final String CONSOLE = "console";
    private static final String QMP = "qmp";

    /// Creates the directory, accessible to this user only unless it exists.
    public static RunDirectory create(Path root) throws IOException {
        RunDirectory directory = new RunDirectory(root);
        try {
            Files.createDirectories(
                    directory.sockets(),
                    PosixFilePermissions.asFileAttribute(PosixFilePermissions.fromString("rwx------")));
            directory.clear();
        } catch (IOException e) {
            throw new IOException("cannot prepare the directory %s (%s); pass another --run-dir".formatted(root, e), e);
        }
        return directory;
    }

    /// Returns the subdirectory for sockets.
    public Path sockets() {
        return root.resolve("sockets");
    }

    /// Returns the QMP socket that only the supervisor uses.
    public Path control() {
        return sockets().resolve("control");
    }

    Path console() {
        return sockets().resolve(CONSOLE);
    }

    Path qmp() {
        return sockets().resolve(QMP);
    }

    public Path migration() {
        return sockets().resolve("migration");
    }

    public Path publicConsole() {
        return root.resolve(CONSOLE);
    }

    public Path publicQmp() {
        return root.resolve(QMP);
    }

    /// Creates the links of an active guest.
    public void publish(boolean withConsole) throws IOException {
        if (withConsole) {
            Files.createSymbolicLink(publicConsole(), root.relativize(console()));
        }
        Files.createSymbolicLink(publicQmp(), root.relativize(qmp()));
    }

    /// Removes the links and the sockets of a QEMU that has ended.
    public void clear() throws IOException {
        for (Path link : List.of(publicConsole(), publicQmp())) {
            if (Files.isSymbolicLink(link)) {
                Files.delete(link);
            }
        }
        for (Path socket : List.of(control(), console(), qmp(), migration())) {
            Files.deleteIfExists(socket);
        }
    }
}
