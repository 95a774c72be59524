package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;
import static java.lang.foreign.ValueLayout.JAVA_INT;
import static java.lang.foreign.ValueLayout.JAVA_LONG;
import static java.lang.foreign.ValueLayout.JAVA_SHORT;

import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.channels.Channel;
import java.nio.channels.ClosedChannelException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.function.IntConsumer;

/// A connected stream socket that can pass descriptors (`SCM_RIGHTS`). One thread may read while another writes; both
/// block a platform thread.
public final class UnixSocket implements Channel {
    static final int AF_UNIX = 1;
    static final int SOL_SOCKET = 1;

    private static final int SOCK_STREAM = 1;
    private static final int SCM_RIGHTS = 1;
    private static final int SO_PEERCRED = 17;
    private static final int MSG_DONTWAIT = 0x40;
    private static final int MSG_NOSIGNAL = 0x4000;
    private static final int MSG_CMSG_CLOEXEC = 0x40000000;
    private static final int TRANSFER_BYTES_MAX = 64 << 10;

    /// The size of `struct sockaddr_un`.
    private static final int ADDRESS_BYTES = 2 + 108;

    /// The size of `struct cmsghdr`.
    private static final int CONTROL_HEADER_BYTES = 16;

    /// The offset of `msg_controllen` in `struct msghdr`.
    private static final int CONTROL_LENGTH = 40;

    /// The kernel closes the further descriptors of a message. A vhost-user memory table has up to this many.
    private static final int DESCRIPTORS_MAX = 32;

    private static final Syscall RECEIVE = Syscall.ofLong("recvmsg");
    private static final Syscall SEND = Syscall.ofLong("sendmsg");

    private final Descriptor socket;

    /// @param socket a connected socket, which this object then owns
    public UnixSocket(Descriptor socket) {
        this.socket = socket;
        socket.setBlocking(true);
    }

    /// Connects to a listening socket.
    public static UnixSocket connect(Path path) throws IOException {
        return new UnixSocket(open("connect", path));
    }

    /// Creates two sockets that are connected to each other.
    public static Descriptor[] pair() throws IOException {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment ends = arena.allocate(JAVA_INT, 2);
            long _ = Syscall.check(
                    Syscall.ofInt("socketpair")
                            .call(AF_UNIX, SOCK_STREAM | Descriptor.O_CLOEXEC, 0, ends.address(), 0, 0),
                    "cannot create a socket pair");
            return new Descriptor[] {
                new Descriptor(ends.getAtIndex(JAVA_INT, 0)), new Descriptor(ends.getAtIndex(JAVA_INT, 1))
            };
        }
    }

    /// Creates a socket and calls `bind` or `connect` on it.
    static Descriptor open(String function, Path path) throws IOException {
        byte[] name = path.toString().getBytes(StandardCharsets.UTF_8);
        if (name.length > ADDRESS_BYTES - 3) {
            throw new IOException("a Unix socket path can have at most %d bytes".formatted(ADDRESS_BYTES - 3));
        }
        Descriptor socket = Descriptor.of(
                Syscall.ofInt("socket").call(AF_UNIX, SOCK_STREAM | Descriptor.O_CLOEXEC, 0), "cannot create a socket");
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment address = arena.allocate(ADDRESS_BYTES, Long.BYTES);
            address.set(JAVA_SHORT, 0, (short) AF_UNIX);
            MemorySegment.copy(name, 0, address, JAVA_BYTE, 2, name.length);
            long result = Syscall.ofInt(function).call(socket.number(), address.address(), ADDRESS_BYTES);
            if (result < 0) {
                socket.close();
                throw new IOException(Syscall.errorText(result));
            }
        }
        return socket;
    }

    /// Reads at least one byte into a buffer that has space.
    ///
    /// @param descriptors receives each descriptor that came with the bytes, and then owns it
    /// @return the number of bytes, or -1 if the connection has ended
    public int read(ByteBuffer target, IntConsumer descriptors) {
        try (Arena arena = Arena.ofConfined()) {
            MemorySegment bytes = arena.allocate(Math.min(target.remaining(), TRANSFER_BYTES_MAX));
            MemorySegment control = arena.allocate(CONTROL_HEADER_BYTES + DESCRIPTORS_MAX * Integer.BYTES, Long.BYTES);
            MemorySegment message = message(arena, bytes, control);
            long count = socket.use(() -> RECEIVE.call(socket.number(), message.address(), MSG_CMSG_CLOEXEC));
            if (count <= 0) {
                return -1;
            }
            if (control.get(JAVA_INT, Long.BYTES) == SOL_SOCKET
                    && control.get(JAVA_INT, Long.BYTES + Integer.BYTES) == SCM_RIGHTS) {
                long end = Math.min(control.get(JAVA_LONG, 0), message.get(JAVA_LONG, CONTROL_LENGTH));
                for (long at = CONTROL_HEADER_BYTES; at < end; at += Integer.BYTES) {
                    descriptors.accept(control.get(JAVA_INT, at));
                }
            }
            target.put(bytes.asSlice(0, count).asByteBuffer());
            return socket.isOpen() ? (int) count : -1;
        }
    }

    /// Writes up to 64 KiB together with copies of descriptors, and returns the number of bytes.
    public int write(ByteBuffer source, Descriptor... descriptors) throws IOException {
        long count = send(source, 0, descriptors);
        if (count < 0) {
            throw new ClosedChannelException();
        }
        source.position(source.position() + (int) count);
        return (int) count;
    }

    /// Writes a short message, unless the connection has ended or the write would block.
    public void offer(ByteBuffer source) {
        long _ = send(source, MSG_DONTWAIT);
    }

    /// Returns the ID of the process that has connected, or 0 if it is unknown, as from another PID namespace.
    public int peerProcessId() {
        try (Arena arena = Arena.ofConfined()) {
            // `struct ucred` begins with the process ID.
            MemorySegment id = arena.allocate(JAVA_INT);
            MemorySegment length = arena.allocateFrom(JAVA_INT, Integer.BYTES);
            long _ = Syscall.ofInt("getsockopt")
                    .call(socket.number(), SOL_SOCKET, SO_PEERCRED, id.address(), length.address(), 0);
            return id.get(JAVA_INT, 0);
        }
    }

    /// Whether the peer has closed its socket, rather than only its sending side. It does not block.
    public boolean hasEnded() {
        return send(ByteBuffer.allocate(0), MSG_DONTWAIT) < 0;
    }

    private long send(ByteBuffer source, int flags, Descriptor... descriptors) {
        try (Arena arena = Arena.ofConfined()) {
            int length = Math.min(source.remaining(), TRANSFER_BYTES_MAX);
            MemorySegment bytes = arena.allocate(length);
            bytes.asByteBuffer().put(source.slice(source.position(), length));
            MemorySegment control = MemorySegment.NULL;
            if (descriptors.length > 0) {
                control = arena.allocate(CONTROL_HEADER_BYTES + (long) descriptors.length * Integer.BYTES, Long.BYTES);
                ByteBuffer fields = control.asByteBuffer().order(JAVA_INT.order());
                fields.putLong(control.byteSize()).putInt(SOL_SOCKET).putInt(SCM_RIGHTS);
                for (Descriptor descriptor : descriptors) {
                    fields.putInt(descriptor.number());
                }
            }
            MemorySegment message = message(arena, bytes, control);
            return socket.use(() -> SEND.call(socket.number(), message.address(), MSG_NOSIGNAL | flags));
        }
    }

    /// Builds a `struct msghdr` with one `struct iovec`.
    private static MemorySegment message(Arena arena, MemorySegment bytes, MemorySegment control) {
        MemorySegment vector = arena.allocateFrom(JAVA_LONG, bytes.address(), bytes.byteSize());
        return arena.allocateFrom(JAVA_LONG, 0, 0, vector.address(), 1, control.address(), control.byteSize(), 0);
    }

    @Override
    public boolean isOpen() {
        return socket.isOpen();
    }

    /// Closes the socket and interrupts blocked calls.
    @Override
    public void close() {
        socket.shutDown();
    }
}
