package dev.lockstep.qmp;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsChannel;
import java.io.EOFException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.nio.channels.ByteChannel;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A byte stream through a monitor's address, with the monitor's TLS and authorization.
///
/// The client sends the tunnel's name as its first command, in place of `qmp_capabilities`. After a
/// successful reply both ends use the connection for their own protocol.
public final class QmpTunnel {
    /// Decides on a client's request, on the connection's platform thread.
    @FunctionalInterface
    public interface Acceptor {
        /// Returns the receiver of the connection.
        ///
        /// @throws IOException to reject the request with this message
        Receiver accept(ObjectNode arguments) throws IOException, InterruptedException;
    }

    /// Uses an accepted connection, on its platform thread.
    @FunctionalInterface
    public interface Receiver {
        /// Is called exactly once. The connection is closed when it returns.
        void receive(ByteChannel channel);
    }

    private static final int LINE_BYTES_MAX = 64 << 10;

    private QmpTunnel() {}

    /// Opens a tunnel. An interrupt ends the attempt.
    ///
    /// @param tls null for none
    /// @param timeout for the connection, and again for the server's decision
    /// @throws QmpException if the server rejects the request
    public static ByteChannel open(
            Address address, @Nullable ClientTls tls, String name, ObjectNode arguments, Duration timeout)
            throws IOException {
        SocketChannel socket = Dialer.DEFAULT.connect(address, timeout);
        Deadline deadline = Deadline.closing(timeout, socket);
        boolean open = false;
        try (deadline) {
            ByteChannel channel = tls == null ? socket : TlsChannel.of(socket, tls.newEngine(address));
            JsonNode _ = readLine(channel);
            // Without a line break, which the server would leave in the stream.
            String request = Json.text(Json.object().put("execute", name).set("arguments", arguments));
            ByteBuffer bytes = StandardCharsets.UTF_8.encode(request);
            while (bytes.hasRemaining()) {
                channel.write(bytes);
            }
            JsonNode error = readLine(channel).get("error");
            if (error != null) {
                throw new QmpException(
                        ErrorClass.of(error.path("class").asString()),
                        error.path("desc").asString());
            }
            open = true;
            return channel;
        } catch (ClosedChannelException e) {
            throw deadline.hasExpired()
                    ? new SocketTimeoutException(
                            "%s did not answer within %d ms".formatted(address, timeout.toMillis()))
                    : e;
        } finally {
            if (!open) {
                socket.close();
            }
        }
    }

    /// Reads single bytes, so that nothing after the line is consumed.
    private static JsonNode readLine(ByteChannel channel) throws IOException {
        ByteBuffer line = ByteBuffer.allocate(LINE_BYTES_MAX);
        do {
            if (line.position() == line.capacity() || channel.read(line.limit(line.position() + 1)) < 0) {
                throw new EOFException("the monitor closed the connection, or did not send a line of JSON");
            }
        } while (line.position() == 0 || line.get(line.position() - 1) != '\n');
        return Json.parse(line.array(), line.position());
    }
}
