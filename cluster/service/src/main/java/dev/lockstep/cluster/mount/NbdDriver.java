package dev.lockstep.cluster.mount;

import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.Syscall;
import java.io.IOException;
import java.lang.foreign.Arena;
import java.lang.foreign.MemorySegment;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.charset.StandardCharsets;
import java.util.stream.Stream;

/// The kernel's NBD driver, through generic netlink; the numbers are those of `<linux/nbd-netlink.h>`. Unlike
/// `nbd-client`, it can resize a connected device.
final class NbdDriver {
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
    private static final int SOCKET_ITEM = 1;
    private static final int SOCKET_FD = 1;

    private static final int SECTOR_BYTES = 512;

    private NbdDriver() {}

    /// Whether the kernel has the driver. The query loads its module.
    static boolean isAvailable() {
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
    static int connect(Descriptor socket, long sizeBytes, int flags) throws IOException {
        ByteBuffer reply = call(
                family(),
                CONNECT,
                u64(SIZE_BYTES, sizeBytes),
                u64(BLOCK_SIZE_BYTES, SECTOR_BYTES),
                u64(TIMEOUT, 0),
                u64(SERVER_FLAGS, flags),
                attribute(SOCKETS | NESTED, attribute(SOCKET_ITEM | NESTED, u32(SOCKET_FD, socket.number()))));
        return reply.getInt(find(reply, INDEX));
    }

    static void resize(int index, long sizeBytes) throws IOException {
        ByteBuffer _ = call(family(), RECONFIGURE, u32(INDEX, index), u64(SIZE_BYTES, sizeBytes));
    }

    static void disconnect(int index) throws IOException {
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

    /// Sends a command, and returns the first reply.
    private static ByteBuffer call(int family, int command, byte[]... attributes) throws IOException {
        String failure = "the kernel's NBD driver has rejected a request";
        ByteBuffer request = buffer(
                HEADER_BYTES + Stream.of(attributes).mapToInt(it -> it.length).sum());
        request.putInt(request.capacity())
                .putShort((short) family)
                .putShort(REQUEST_WITH_ACK)
                .putLong(0);
        request.put((byte) command).put((byte) 1).putShort((short) 0);
        Stream.of(attributes).forEach(request::put);
        try (Arena arena = Arena.ofConfined();
                Descriptor socket = Descriptor.of(
                        Syscall.ofInt("socket").call(AF_NETLINK, SOCK_RAW | Descriptor.O_CLOEXEC, NETLINK_GENERIC),
                        failure)) {
            MemorySegment sent = arena.allocate(request.capacity()).copyFrom(MemorySegment.ofBuffer(request.flip()));
            long _ = Syscall.check(socket.write(new long[0], sent), failure);
            MemorySegment received = arena.allocate(MESSAGE_BYTES_MAX);
            int length = (int) Syscall.check(socket.read(received), failure);
            ByteBuffer reply = buffer(length).put(received.asByteBuffer().limit(length));
            if (reply.getShort(Integer.BYTES) == NLMSG_ERROR) {
                long _ = Syscall.check(reply.getInt(HEADER_BYTES - Integer.BYTES), failure);
            }
            return reply;
        }
    }
}
