package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_INT;

import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.channels.Channel;
import java.nio.channels.ClosedChannelException;
import java.nio.file.Path;

/// A listening Unix socket whose clients can send descriptors.
public final class UnixListener implements Channel {
    private static final int BACKLOG = 128;
    private static final int SO_DOMAIN = 39;

    private static final Syscall ACCEPT = Syscall.ofInt("accept4");

    private final Descriptor socket;

    /// Whether another process may keep listening on the socket.
    private final boolean inherited;

    private UnixListener(Descriptor socket, boolean inherited) throws IOException {
        this.socket = socket;
        this.inherited = inherited;
        long result = Syscall.ofInt("listen").call(socket.number(), BACKLOG, 0);
        if (result < 0) {
            // A wrong number may name a socket that this process uses.
            if (!inherited) {
                socket.close();
            }
            throw new IOException(Syscall.errorText(result));
        }
    }

    /// Listens at a path that does not exist yet.
    public static UnixListener bind(Path path) throws IOException {
        return new UnixListener(UnixSocket.open("bind", path), false);
    }

    /// Listens on a bound socket that another process has passed. [#close] does not interrupt its [#accept], so wait
    /// with [#onClient] first.
    public static UnixListener adopt(int descriptor) throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment domain = arena.allocate(JAVA_INT);
            MemorySegment length = arena.allocateFrom(JAVA_INT, Integer.BYTES);
            long result = Syscall.ofInt("getsockopt")
                    .call(descriptor, UnixSocket.SOL_SOCKET, SO_DOMAIN, domain.address(), length.address(), 0);
            if (result < 0 || domain.get(JAVA_INT, 0) != UnixSocket.AF_UNIX) {
                throw new IOException("it is not a Unix socket");
            }
        }
        return new UnixListener(new Descriptor(descriptor), true);
    }

    /// Runs an action once, when a client has connected. All listeners share its thread, so it must not block.
    ///
    /// @return what cancels the wait, before [#close]. The action may still follow it
    public Runnable onClient(Runnable action) throws IOException {
        return ReadinessWatch.shared().add(socket, action);
    }

    /// Waits for the next client.
    public Descriptor accept() throws IOException {
        long client = socket.use(() -> ACCEPT.call(socket.number(), 0, 0, Descriptor.O_CLOEXEC, 0, 0));
        if (client < 0 && !socket.isOpen()) {
            throw new ClosedChannelException();
        }
        return Descriptor.of(client, "cannot accept a connection");
    }

    @Override
    public boolean isOpen() {
        return socket.isOpen();
    }

    @Override
    public void close() {
        if (inherited) {
            socket.close();
        } else {
            socket.shutDown();
        }
    }
}
