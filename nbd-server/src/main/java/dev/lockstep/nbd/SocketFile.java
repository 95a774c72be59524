package dev.lockstep.nbd;

import dev.lockstep.block.file.ServiceSandbox;
import java.io.IOException;
import java.net.ConnectException;
import java.net.SocketException;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The file of a Unix socket that this process listens on. A listener calls [#makeWay] before it binds, [#of]
/// afterwards, and [#remove] when it stops.
public final class SocketFile {
    private static final Logger LOG = LoggerFactory.getLogger(SocketFile.class);

    /// The file type bits of a mode, and their value for a socket.
    private static final int TYPE_MASK = 0xF000;

    private static final int SOCKET = 0xC000;

    private final Path path;
    private final @Nullable Object key;

    private SocketFile(Path path) {
        this.path = path;
        this.key = key(path);
    }

    /// Removes a stale socket, which has no listener, from the address. Also removes an empty file, because scripts
    /// create one when they take a socket name from mktemp.
    ///
    /// @throws IOException if any other file or a live socket is there
    public static void makeWay(Address address) throws IOException {
        if (!(address instanceof Address.Unix(Path path)) || !Files.exists(path)) {
            return;
        }
        if (((int) Files.getAttribute(path, "unix:mode") & TYPE_MASK) != SOCKET) {
            if (!Files.isRegularFile(path) || Files.size(path) > 0) {
                throw new IOException("a file with that name exists");
            }
        } else if (isListenedOn(address)) {
            throw new IOException("another program is listening on it");
        }
        Files.deleteIfExists(path);
    }

    /// Returns the error for an address that could not be bound.
    ///
    /// @param reason the system's error message
    public static IOException cannotListen(Address address, String reason, Exception cause) {
        String explained =
                address instanceof Address.Unix(Path path) ? ServiceSandbox.explain(path.toString(), reason) : reason;
        return new IOException("cannot listen on %s: %s".formatted(address, explained), cause);
    }

    /// Does not wait for a listener whose backlog is full; that is reported as an error.
    private static boolean isListenedOn(Address address) throws IOException {
        try (SocketChannel probe = address.openSocket()) {
            probe.configureBlocking(false);
            boolean _ = probe.connect(address.socketAddress());
            return true;
        } catch (ConnectException _) {
            return false;
        } catch (SocketException _) {
            return true;
        }
    }

    /// Returns the file that binding to `address` has just created, or null if the address has no file.
    public static @Nullable SocketFile of(Address address) {
        return address instanceof Address.Unix(Path path) ? new SocketFile(path) : null;
    }

    /// Removes the file unless another file has replaced it. Call this while the socket is open, because the inode
    /// number can be reused afterwards.
    public void remove() {
        try {
            if (key != null && key.equals(key(path))) {
                Files.deleteIfExists(path);
            }
        } catch (IOException e) {
            LOG.warn("cannot remove the socket {}: {}", path, e.toString());
        }
    }

    /// Returns the device and inode number, or null if the file is gone.
    private static @Nullable Object key(Path path) {
        try {
            return Files.readAttributes(path, BasicFileAttributes.class, LinkOption.NOFOLLOW_LINKS)
                    .fileKey();
        } catch (IOException _) {
            return null;
        }
    }
}
