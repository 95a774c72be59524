package dev.lockstep.nbd.client;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A socket that another program has connected to an NBD server and passed as a descriptor.
///
/// The JDK cannot wrap a descriptor in a [SocketChannel]. So a channel is connected to a temporary
/// listener, and `dup3` then replaces its descriptor with the passed one.
final class ConnectedSocket {
    private static final int F_GETFL = 3;
    private static final int F_SETFL = 4;
    private static final int O_NONBLOCK = 0x800;
    private static final int O_CLOEXEC = 0x80000;

    /// The size of a `struct sockaddr_storage`, and a NUL.
    private static final int ADDRESS_BYTES = 129;

    private static final ScopedValue<AtomicReference<@Nullable SocketChannel>> OFFERED = ScopedValue.newInstance();

    private ConnectedSocket() {}

    /// Opens an export over a duplicate of `fd`. The caller keeps `fd`.
    static RemoteDevice open(int fd, RemoteOptions options) throws BlockException {
        SocketChannel channel;
        try {
            channel = channelOf(fd);
        } catch (IOException e) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "cannot use descriptor %d for NBD: %s".formatted(fd, e.getMessage()),
                    e);
        }
        return ScopedValue.where(OFFERED, new AtomicReference<>(channel)).call(() -> RemoteDevice.open(options));
    }

    /// Returns the channel that [#open] provides for the first connection, or null.
    static @Nullable SocketChannel take() {
        return OFFERED.isBound() ? OFFERED.get().getAndSet(null) : null;
    }

    private static SocketChannel channelOf(int fd) throws IOException {
        if (peerPath(fd) == null) {
            throw new IOException("it is not a connected socket");
        }
        try (ServerSocketChannel listener =
                ServerSocketChannel.open(StandardProtocolFamily.UNIX).bind(null)) {
            UnixDomainSocketAddress address = (UnixDomainSocketAddress) listener.getLocalAddress();
            try {
                return replace(SocketChannel.open(address), address.getPath().toString(), fd);
            } finally {
                Files.deleteIfExists(address.getPath());
            }
        }
    }

    private static SocketChannel replace(SocketChannel channel, String peer, int fd) throws IOException {
        boolean done = false;
        try (Stream<Path> open = Files.list(Path.of("/proc/self/fd"))) {
            List<Integer> candidates = open.map(path -> Integer.parseInt(String.valueOf(path.getFileName())))
                    .filter(number -> peer.equals(peerPath(number)))
                    .toList();
            if (candidates.size() != 1 || Libc.call("dup3", fd, candidates.getFirst(), O_CLOEXEC) < 0) {
                throw new IOException("it cannot be duplicated");
            }
            // A blocking channel polls when the socket is not ready. A virtual thread depends on that.
            int _ = Libc.call("fcntl", fd, F_SETFL, Libc.call("fcntl", fd, F_GETFL) | O_NONBLOCK);
            done = true;
            return channel;
        } finally {
            if (!done) {
                channel.close();
            }
        }
    }

    /// Returns the peer's address read as a Unix path, or null if `fd` is not a connected socket.
    private static @Nullable String peerPath(int fd) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment address = arena.allocate(ADDRESS_BYTES, Long.BYTES);
            MemorySegment length = arena.allocateFrom(JAVA_INT, ADDRESS_BYTES - 1);
            return Libc.call("getpeername", fd, address.address(), length.address()) < 0
                    ? null
                    : address.getString(Short.BYTES);
        }
    }
}
