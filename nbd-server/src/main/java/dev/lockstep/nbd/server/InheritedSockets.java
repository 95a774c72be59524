package dev.lockstep.nbd.server;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import dev.lockstep.block.posix.Libc;
import dev.lockstep.nbd.Address;
import io.netty.channel.unix.Socket;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.net.InetSocketAddress;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.IntStream;

/// Sockets that this process inherited as file descriptors: from socket activation (`LISTEN_FDS`), or as standard
/// input from a client that started the server.
public final class InheritedSockets {
    /// The first descriptor that socket activation passes.
    private static final int ACTIVATED_FIRST = 3;

    /// The maximum number of activated sockets.
    private static final int ACTIVATED_MAX = 64;

    private static final int F_GETFL = 3;
    private static final int F_SETFL = 4;
    private static final int O_NONBLOCK = 0x800;
    private static final int SOL_SOCKET = 1;
    private static final int SO_DOMAIN = 39;
    private static final int SO_ACCEPTCONN = 30;
    private static final int AF_UNIX = 1;
    private static final int AF_INET = 2;
    private static final int AF_INET6 = 10;
    private static final int POLLIN = 1;

    private InheritedSockets() {}

    /// Returns the listening sockets that the environment assigns to this process; usually none.
    public static List<Integer> activated(Map<String, String> environment) {
        String process = Long.toString(ProcessHandle.current().pid());
        String count = environment.getOrDefault("LISTEN_FDS", "");
        if (!process.equals(environment.get("LISTEN_PID")) || !count.matches("[0-9]{1,4}")) {
            return List.of();
        }
        int sockets = Math.min(ACTIVATED_MAX, Integer.parseInt(count));
        return IntStream.range(ACTIVATED_FIRST, ACTIVATED_FIRST + sockets)
                .boxed()
                .toList();
    }

    /// Whether both descriptors refer to the same socket.
    public static boolean isSameSocket(int first, int second) throws IOException {
        Path descriptors = Path.of("/proc/self/fd");
        String link = Files.readSymbolicLink(descriptors.resolve("" + first)).toString();
        return link.startsWith("socket:")
                && link.equals(
                        Files.readSymbolicLink(descriptors.resolve("" + second)).toString());
    }

    /// Returns true for a Unix socket and false for a TCP socket.
    ///
    /// @throws IOException if the descriptor is not a socket, or is of another family, such as vsock
    public static boolean isUnix(int fd) throws IOException {
        return switch (option(fd, SO_DOMAIN)) {
            case AF_UNIX -> true;
            case AF_INET, AF_INET6 -> false;
            default -> throw new IOException("descriptor %d is neither a TCP nor a Unix socket".formatted(fd));
        };
    }

    /// Rejects a socket that is not listening.
    static void requireListening(int fd) throws IOException {
        if (option(fd, SO_ACCEPTCONN) == 0) {
            throw new IOException("descriptor %d is not a listening socket".formatted(fd));
        }
    }

    /// Returns whether a client waits in the queue of a listening socket.
    static boolean hasClient(int fd) {
        try (Arena arena = Arena.ofConfined()) {
            // A struct pollfd on a little-endian processor.
            return Libc.call("poll", arena.allocateFrom(JAVA_INT, fd, POLLIN).address(), 1, 0) > 0;
        }
    }

    private static int option(int fd, int name) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment value = arena.allocate(JAVA_INT);
            long length = arena.allocateFrom(JAVA_INT, Integer.BYTES).address();
            if (Libc.call("getsockopt", fd, SOL_SOCKET, name, value.address(), length) < 0) {
                throw new IOException("descriptor %d is not a socket".formatted(fd));
            }
            return value.get(JAVA_INT, 0);
        }
    }

    /// Returns the address of a listening socket. An abstract name begins with `@`, as in systemd.
    static Address address(int fd, boolean unix) throws IOException {
        Socket socket = new Socket(fd);
        if (unix) {
            return new Address.Unix(
                    Path.of(socket.localDomainSocketAddress().path().replace('\0', '@')));
        }
        InetSocketAddress local = socket.localAddress();
        if (local == null) {
            throw new IOException("descriptor %d has no address".formatted(fd));
        }
        return new Address.Tcp(local.getAddress().getHostAddress(), local.getPort());
    }

    /// Makes an inherited socket non-blocking, for use in an event loop.
    static void makeNonBlocking(int fd) {
        int flags = Libc.call("fcntl", fd, F_GETFL);
        int _ = Libc.call("fcntl", fd, F_SETFL, flags | O_NONBLOCK);
    }
}
