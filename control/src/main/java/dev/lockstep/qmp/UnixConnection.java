package dev.lockstep.qmp;

import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;

import dev.lockstep.block.posix.Libc;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.ClosedChannelException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.atomic.AtomicInteger;

/// A connected socket that can receive descriptors (`SCM_RIGHTS`). One thread may read while
/// another writes; both block a platform thread.
public final class UnixConnection implements ByteChannel {
    private static final int BUFFER_BYTES = 64 << 10;
    private static final int MSG_NOSIGNAL = 0x4000;
    private static final int MSG_CMSG_CLOEXEC = 0x40000000;
    private static final int F_GETFL = 3;
    private static final int F_SETFL = 4;
    private static final int O_NONBLOCK = 0x800;

    // Sizes and offsets of `struct msghdr` and `struct cmsghdr`.
    private static final int MESSAGE_BYTES = 56;
    private static final int MESSAGE_PARTS = 16;
    private static final int MESSAGE_CONTROL = 32;
    private static final int CONTROL_HEADER_BYTES = 16;

    /// Space for 16 descriptors; no command takes more than one.
    private static final int CONTROL_BYTES = CONTROL_HEADER_BYTES + 16 * Integer.BYTES;

    private static final int SOL_SOCKET = 1;
    private static final int SCM_RIGHTS = 1;
    private static final int NONE = -1;

    private static final Libc.Function RECEIVE = Libc.function("recvmsg");
    private static final Libc.Function SEND = Libc.function("send");

    private final SocketDescriptor socket;
    private final Arena arena = Arena.ofAuto();
    private final MemorySegment errno = arena.allocate(2 * Libc.ERRNO_BYTES, Libc.ERRNO_BYTES);
    private final MemorySegment incoming = arena.allocate(BUFFER_BYTES);
    private final MemorySegment outgoing = arena.allocate(BUFFER_BYTES);
    private final MemorySegment control = arena.allocate(CONTROL_BYTES, Long.BYTES);
    private final MemorySegment message = arena.allocate(MESSAGE_BYTES, Long.BYTES);
    private final MemorySegment part = arena.allocate(2 * Long.BYTES, Long.BYTES);
    private final AtomicInteger received = new AtomicInteger(NONE);

    /// @param descriptor a socket, which this object then owns
    public UnixConnection(int descriptor) {
        socket = new SocketDescriptor(descriptor);
        int flags = Libc.call("fcntl", descriptor, F_GETFL);
        int _ = Libc.call("fcntl", descriptor, F_SETFL, flags & ~O_NONBLOCK);
    }

    /// Connects to a Unix socket.
    public static UnixConnection connect(Path path) throws IOException {
        SocketDescriptor socket = UnixListener.open("connect", path);
        if (socket == null) {
            throw new IOException(
                    Files.exists(path) ? "no accessible server listens there" : "No such file or directory");
        }
        return new UnixConnection(socket.number());
    }

    /// Returns the last descriptor received, or -1. The caller then owns it.
    int takeDescriptor() {
        return received.getAndSet(NONE);
    }

    @Override
    public int read(ByteBuffer target) throws IOException {
        int wanted = Math.min(target.remaining(), BUFFER_BYTES);
        if (wanted == 0) {
            return 0;
        }
        part.set(JAVA_LONG, 0, incoming.address());
        part.set(JAVA_LONG, Long.BYTES, wanted);
        message.set(JAVA_LONG, MESSAGE_PARTS, part.address());
        message.set(JAVA_LONG, MESSAGE_PARTS + Long.BYTES, 1);
        message.set(JAVA_LONG, MESSAGE_CONTROL, control.address());
        message.set(JAVA_LONG, MESSAGE_CONTROL + Long.BYTES, CONTROL_BYTES);
        long count =
                socket.use(() -> RECEIVE.call(errno, socket.number(), message.address(), MSG_CMSG_CLOEXEC, 0, 0, 0));
        if (count <= 0 || !socket.isOpen()) {
            return -1;
        }
        takeControl(message.get(JAVA_LONG, MESSAGE_CONTROL + Long.BYTES));
        target.put(incoming.asSlice(0, count).asByteBuffer());
        return (int) count;
    }

    /// Keeps the first descriptor of a message; no command takes more than one.
    private void takeControl(long bytes) {
        if (bytes < CONTROL_HEADER_BYTES + Integer.BYTES
                || control.get(JAVA_INT, Long.BYTES) != SOL_SOCKET
                || control.get(JAVA_INT, Long.BYTES + Integer.BYTES) != SCM_RIGHTS) {
            return;
        }
        long end = Math.min(control.get(JAVA_LONG, 0), bytes);
        for (long at = CONTROL_HEADER_BYTES; at < end; at += Integer.BYTES) {
            int descriptor = control.get(JAVA_INT, at);
            close(at == CONTROL_HEADER_BYTES ? received.getAndSet(descriptor) : descriptor);
        }
    }

    private static void close(int descriptor) {
        if (descriptor != NONE) {
            int _ = Libc.call("close", descriptor);
        }
    }

    @Override
    public int write(ByteBuffer source) throws IOException {
        int length = Math.min(source.remaining(), BUFFER_BYTES);
        outgoing.asByteBuffer().put(source.slice(source.position(), length));
        long count = socket.use(() -> SEND.call(
                errno.asSlice(Libc.ERRNO_BYTES), socket.number(), outgoing.address(), length, MSG_NOSIGNAL, 0, 0));
        if (count < 0) {
            throw new ClosedChannelException();
        }
        source.position(source.position() + (int) count);
        return (int) count;
    }

    @Override
    public boolean isOpen() {
        return socket.isOpen();
    }

    /// Closes the socket and interrupts blocked calls.
    @Override
    public void close() {
        socket.close();
        close(takeDescriptor());
    }
}
