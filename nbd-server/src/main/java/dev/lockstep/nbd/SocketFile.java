package dev.lockstep.nbd;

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

/// The file of a Unix socket that this process listens on. Whoever listens on an [Address] calls
/// [#makeWay] before, [#of] after, and [#remove] in the end.
public final class SocketFile {
    private static final Logger LOG = LoggerFactory.getLogger(SocketFile.class);

    /// The bits of a file's mode that tell its type, and those of a socket.
    private static final int TYPE_MASK = 0xF000;

    private static final int SOCKET = 0xC000;

    private final Path path;
    private final @Nullable Object key;

    private SocketFile(Path path) {
        this.path = path;
        this.key = key(path);
    }

    /// Removes what a server that was killed has left where another is to listen: a socket that
    /// nobody listens on. So is an empty file: mktemp makes one, where scripts take a socket's name
    /// from it. Anything else stays.
    ///
    /// @throws IOException if something else is there, with words that say what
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

    /// One that has no room for another client, which is an error here, is not waited for.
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

    /// The file that listening on `address` has just made, or null where that makes none.
    public static @Nullable SocketFile of(Address address) {
        return address instanceof Address.Unix(Path path) ? new SocketFile(path) : null;
    }

    /// Removes the file, unless another has taken its place. To be called while the socket is open:
    /// after that the other may have the same number.
    public void remove() {
        try {
            if (key != null && key.equals(key(path))) {
                Files.deleteIfExists(path);
            }
        } catch (IOException e) {
            LOG.warn("cannot remove the socket {}: {}", path, e.toString());
        }
    }

    /// Device and number, or null if there is no file any more.
    private static @Nullable Object key(Path path) {
        try {
            return Files.readAttributes(path, BasicFileAttributes.class, LinkOption.NOFOLLOW_LINKS)
                    .fileKey();
        } catch (IOException _) {
            return null;
        }
    }
}
