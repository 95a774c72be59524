package dev.lockstep.qmp;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.channels.Channel;
import java.nio.channels.ClosedChannelException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// A listening Unix socket whose clients can send descriptors, which the JDK's sockets cannot
/// receive.
final class UnixListener implements Channel {
    private static final int AF_UNIX = 1;
    private static final int SOCK_STREAM = 1;
    private static final int SOCK_CLOEXEC = 0x80000;
    private static final int BACKLOG = 128;

    /// The size of `struct sockaddr_un`.
    private static final int ADDRESS_BYTES = 2 + 108;

    private static final Libc.Function ACCEPT = Libc.function("accept4");

    private final SocketDescriptor socket;

    private UnixListener(SocketDescriptor socket) {
        this.socket = socket;
    }

    /// Listens at a path that does not exist yet.
    static UnixListener bind(Path path) throws IOException {
        SocketDescriptor socket = open("bind", path);
        if (socket == null || Libc.call("listen", socket.number(), BACKLOG) < 0) {
            if (socket != null) {
                socket.close();
            }
            throw new IOException("the socket cannot be created");
        }
        return new UnixListener(socket);
    }

    /// Creates a socket and calls `bind` or `connect` on it. Returns null if that fails.
    static @Nullable SocketDescriptor open(String function, Path path) throws IOException {
        byte[] name = path.toString().getBytes(StandardCharsets.UTF_8);
        if (name.length > ADDRESS_BYTES - 3) {
            throw new IOException("a Unix socket path can have at most %d bytes".formatted(ADDRESS_BYTES - 3));
        }
        SocketDescriptor socket = new SocketDescriptor(Libc.call("socket", AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment address = arena.allocate(ADDRESS_BYTES, Long.BYTES);
            address.set(JAVA_SHORT, 0, (short) AF_UNIX);
            MemorySegment.copy(name, 0, address, JAVA_BYTE, 2, name.length);
            if (Libc.call(function, socket.number(), address.address(), ADDRESS_BYTES) < 0) {
                socket.close();
                return null;
            }
        }
        return socket;
    }

    /// Waits for the next client.
    UnixConnection accept() throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment errno = arena.allocate(Libc.ERRNO_BYTES, Libc.ERRNO_BYTES);
            long client = socket.use(() -> (int) ACCEPT.call(errno, socket.number(), 0, 0, SOCK_CLOEXEC, 0, 0));
            if (!socket.isOpen()) {
                throw new ClosedChannelException();
            }
            if (client < 0) {
                throw new IOException("accept failed");
            }
            return new UnixConnection((int) client);
        }
    }

    @Override
    public boolean isOpen() {
        return socket.isOpen();
    }

    @Override
    public void close() {
        socket.close();
    }
}
