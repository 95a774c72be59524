package dev.lockstep.unix;

import static java.lang.foreign.ValueLayout.JAVA_BYTE;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.function.Supplier;
import java.util.stream.Stream;

/// The kernel's NBD driver, through generic netlink; the numbers are those of `<linux/nbd-netlink.h>`. Unlike
/// `nbd-client`, it can resize a connected device.
public final class NbdDriver {
    private static final int AF_NETLINK = 16;
    private static final int SOCK_RAW = 3;
    private static final int NETLINK_GENERIC = 16;
    private static final short REQUEST_WITH_ACK = 1 | 4;
    private static final int NLMSG_ERROR = 2;
    private static final int NESTED = 1 << 15;
    private static final int HEADER_BYTES = 20;
    private static final int MESSAGE_BYTES_MAX = 4096;

    private static final int CONTROLLER = 16;
    private static final int GET_FAMILY = 3;
    private static final int FAMILY_ID = 1;
    private static final int FAMILY_NAME = 2;

    private static final int CONNECT = 1;
    private static final int DISCONNECT = 2;
    private static final int RECONFIGURE = 3;

    private static final int INDEX = 1;
    private static final int SIZE_BYTES = 2;
    private static final int BLOCK_SIZE_BYTES = 3;
    private static final int TIMEOUT = 4;
    private static final int SERVER_FLAGS = 5;
    private static final int SOCKETS = 7;
    private static final int DEAD_CONNECTION_TIMEOUT = 8;
    private static final int SOCKET_ITEM = 1;
    private static final int SOCKET_FD = 1;

    private static final int SECTOR_BYTES = 512;

    /// How long a request waits for [#reconnect] after the kernel has found its connection dead.
    private static final int RECONNECT_SECONDS = 30;

    /// The interval at which the kernel examines a request that it has sent, even without a time-out. Only then does
    /// it send the request again on a new connection, or apply a time-out that was set later.
    private static final int TIMER_SECONDS = 30;

    private static final String FAILURE = "the kernel's NBD driver has rejected a request";

    private NbdDriver() {}

    /// Returns the index of a device, which may have its node in any directory.
    public static int indexOf(String device) {
        return Integer.parseInt(device.replaceFirst(".*/nbd", ""));
    }

    /// Whether the kernel has the driver. The query loads its module.
    public static boolean isAvailable() {
        try {
            int _ = family();
            return true;
        } catch (IOException _) {
            return false;
        }
    }

    /// Connects a free device whose requests never time out, and returns its index.
    ///
    /// @param socket a connection that has completed its handshake
    /// @param flags the export's transmission flags
    public static int connect(Descriptor socket, long sizeBytes, int flags) throws IOException {
        // The device's `pid` in sysfs is the connecting thread's ID, which must tell it from earlier devices with the
        // same index. A thread of a pool would repeat its ID.
        Supplier<Integer> connect = () -> {
            try {
                return connectOnThisThread(socket, sizeBytes, flags);
            } catch (IOException e) {
                throw new UncheckedIOException(e.getMessage(), e);
            }
        };
        try {
            return CompletableFuture.supplyAsync(connect, Thread.ofPlatform().name("nbd connect")::start)
                    .join();
        } catch (CompletionException e) {
            throw new IOException(Objects.requireNonNull(e.getCause()).getMessage(), e);
        }
    }

    private static int connectOnThisThread(Descriptor socket, long sizeBytes, int flags) throws IOException {
        ByteBuffer reply = call(
                family(),
                CONNECT,
                u64(SIZE_BYTES, sizeBytes),
                u64(BLOCK_SIZE_BYTES, SECTOR_BYTES),
                u64(TIMEOUT, 0),
                u64(DEAD_CONNECTION_TIMEOUT, RECONNECT_SECONDS),
                u64(SERVER_FLAGS, flags),
                sockets(socket));
        return reply.getInt(find(reply, INDEX));
    }

    /// Replaces a device's dead connection, and removes its time-out. The kernel ignores the socket if the present
    /// connection works.
    public static void reconnect(int index, Descriptor socket) throws IOException {
        ByteBuffer _ = call(family(), RECONFIGURE, u32(INDEX, index), u64(TIMEOUT, 0), sockets(socket));
    }

    /// Lets the requests of a device fail when its connection is dead. Unlike [#disconnect], it keeps the device's
    /// number from another disk.
    public static void abandon(int index) throws IOException {
        ByteBuffer _ = call(
                family(), RECONFIGURE, u32(INDEX, index), u64(TIMEOUT, TIMER_SECONDS), u64(DEAD_CONNECTION_TIMEOUT, 0));
    }

    /// Makes a device's requests fail within a minute of this process's end, unless another one calls [#reconnect].
    public static NbdGuard timeOutAtExit(int index) throws IOException {
        return new NbdGuard(index, message(family(), RECONFIGURE, u32(INDEX, index), u64(TIMEOUT, TIMER_SECONDS)));
    }

    /// Disconnects a device at this process's end, which fails its requests at once.
    public static NbdGuard disconnectAtExit(int index) throws IOException {
        return new NbdGuard(index, message(family(), DISCONNECT, u32(INDEX, index)));
    }

    public static void resize(int index, long sizeBytes) throws IOException {
        ByteBuffer _ = call(family(), RECONFIGURE, u32(INDEX, index), u64(SIZE_BYTES, sizeBytes));
    }

    public static void disconnect(int index) throws IOException {
        ByteBuffer _ = call(family(), DISCONNECT, u32(INDEX, index));
    }

    private static int family() throws IOException {
        ByteBuffer reply =
                call(CONTROLLER, GET_FAMILY, attribute(FAMILY_NAME, "nbd\0".getBytes(StandardCharsets.US_ASCII)));
        return reply.getChar(find(reply, FAMILY_ID));
    }

    private static ByteBuffer buffer(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.nativeOrder());
    }

    private static byte[] sockets(Descriptor socket) {
        return attribute(SOCKETS | NESTED, attribute(SOCKET_ITEM | NESTED, u32(SOCKET_FD, socket.number())));
    }

    private static byte[] u32(int type, int value) {
        return attribute(type, buffer(Integer.BYTES).putInt(value).array());
    }

    private static byte[] u64(int type, long value) {
        return attribute(type, buffer(Long.BYTES).putLong(value).array());
    }

    /// Encodes a value whose length is a multiple of 4.
    private static byte[] attribute(int type, byte[] value) {
        int length = Integer.BYTES + value.length;
        return buffer(length)
                .putShort((short) length)
                .putShort((short) type)
                .put(value)
                .array();
    }

    /// Returns the position of an attribute's value.
    private static int find(ByteBuffer reply, int type) throws IOException {
        for (int at = HEADER_BYTES; at < reply.limit(); at += (reply.getChar(at) + 3) & ~3) {
            if (reply.getChar(at + Short.BYTES) == type) {
                return at + Integer.BYTES;
            }
        }
        throw new IOException("the reply of the kernel's NBD driver is incomplete");
    }

    private static byte[] message(int family, int command, byte[]... attributes) {
        byte[] message = new byte
                [HEADER_BYTES + Stream.of(attributes).mapToInt(it -> it.length).sum()];
        ByteBuffer request = ByteBuffer.wrap(message).order(ByteOrder.nativeOrder());
        request.putInt(request.capacity())
                .putShort((short) family)
                .putShort(REQUEST_WITH_ACK)
                .putLong(0);
        request.put((byte) command).put((byte) 1).putShort((short) 0);
        Stream.of(attributes).forEach(request::put);
        return message;
    }

    static Descriptor openSocket() throws IOException {
        return Descriptor.of(
                Syscall.ofInt("socket").call(AF_NETLINK, SOCK_RAW | Descriptor.O_CLOEXEC, NETLINK_GENERIC), FAILURE);
    }

    /// Sends a command, and returns the first reply.
    private static ByteBuffer call(int family, int command, byte[]... attributes) throws IOException {
        try (Arena arena = Arena.ofConfined();
                Descriptor socket = openSocket()) {
            MemorySegment sent = arena.allocateFrom(JAVA_BYTE, message(family, command, attributes));
            long _ = Syscall.check(socket.write(new long[0], sent), FAILURE);
            MemorySegment received = arena.allocate(MESSAGE_BYTES_MAX);
            int length = (int) Syscall.check(socket.read(received), FAILURE);
            ByteBuffer reply = buffer(length).put(received.asByteBuffer().limit(length));
            if (reply.getShort(Integer.BYTES) == NLMSG_ERROR) {
                long _ = Syscall.check(reply.getInt(HEADER_BYTES - Integer.BYTES), FAILURE);
            }
            return reply;
        }
    }
}
