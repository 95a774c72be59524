package dev.lockstep.export.vhost;

import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.UnixSocket;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.file.Files;
import java.util.ArrayDeque;
import java.util.Queue;
import org.jspecify.annotations.Nullable;

/// A vhost-user message from the front end. Closing it closes the descriptors that were not taken.
final class Message implements AutoCloseable {
    private static final int HEADER_BYTES = 12;
    private static final int PAYLOAD_BYTES_MAX = 4096;

    /// cloud-hypervisor sends a table of up to 32 memory regions, although the specification has 8.
    private static final int DESCRIPTORS_MAX = 32;

    private static final int VERSION_MASK = 3;
    private static final int VERSION = 1;
    private static final int F_REPLY = 4;
    private static final int F_NEED_REPLY = 8;

    private final ByteBuffer header = allocate(HEADER_BYTES);
    private final Queue<Descriptor> descriptors = new ArrayDeque<>();
    private ByteBuffer payload = allocate(0);

    private Message() {}

    /// Waits for the next message, and returns null if the connection has ended.
    static @Nullable Message read(UnixSocket socket) throws ProtocolViolation {
        Message message = new Message();
        boolean complete = false;
        try {
            complete = message.fill(socket, message.header) && message.readPayload(socket);
            return complete ? message : null;
        } finally {
            if (!complete) {
                message.close();
            }
        }
    }

    private boolean readPayload(UnixSocket socket) throws ProtocolViolation {
        int bytes = header.getInt(8);
        if ((header.getInt(4) & VERSION_MASK) != VERSION || bytes < 0 || bytes > PAYLOAD_BYTES_MAX) {
            throw new ProtocolViolation("the client does not use the vhost-user protocol");
        }
        payload = allocate(bytes);
        return fill(socket, payload);
    }

    private boolean fill(UnixSocket socket, ByteBuffer target) throws ProtocolViolation {
        while (target.hasRemaining()) {
            if (socket.read(target, number -> descriptors.add(new Descriptor(number))) < 0) {
                return false;
            }
            if (descriptors.size() > DESCRIPTORS_MAX) {
                throw new ProtocolViolation("a message has more than %d descriptors".formatted(DESCRIPTORS_MAX));
            }
        }
        target.flip();
        return true;
    }

    /// Returns a buffer in the protocol's byte order.
    static ByteBuffer allocate(int bytes) {
        return ByteBuffer.allocate(bytes).order(ByteOrder.nativeOrder());
    }

    /// Returns a request without a payload, as the back end sends it.
    static ByteBuffer request(int type) {
        return allocate(HEADER_BYTES).putInt(type).putInt(VERSION).putInt(0).flip();
    }

    int type() {
        return header.getInt(0);
    }

    /// Returns whether the front end waits for an acknowledgement.
    boolean needsReply() {
        return (header.getInt(4) & F_NEED_REPLY) != 0;
    }

    /// Returns the payload. Reading beyond its end throws [java.nio.BufferUnderflowException].
    ByteBuffer payload() {
        return payload;
    }

    /// Returns the next descriptor, which the caller then owns.
    Descriptor takeDescriptor() throws ProtocolViolation {
        Descriptor next = descriptors.poll();
        if (next == null) {
            throw new ProtocolViolation("a descriptor is missing");
        }
        return next;
    }

    /// Returns the next descriptor, which must be an eventfd. Other files could block or be readable forever.
    Descriptor takeEventFd() throws IOException {
        Descriptor next = descriptors.peek();
        if (next != null && !Files.readSymbolicLink(next.path()).toString().equals("anon_inode:[eventfd]")) {
            throw new ProtocolViolation("the descriptor is not an eventfd");
        }
        return takeDescriptor();
    }

    /// Sends the reply.
    ///
    /// @param body the whole buffer is sent, whatever its position
    void reply(UnixSocket socket, ByteBuffer body, Descriptor... passed) throws IOException {
        ByteBuffer reply = allocate(HEADER_BYTES + body.capacity())
                .putInt(type())
                .putInt(VERSION | F_REPLY)
                .putInt(body.capacity())
                .put(body.clear())
                .flip();
        int _ = socket.write(reply, passed);
        while (reply.hasRemaining()) {
            int _ = socket.write(reply);
        }
    }

    @Override
    public void close() {
        descriptors.forEach(Descriptor::close);
    }
}
