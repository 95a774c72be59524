package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Closer;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.tls.ClientTls;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.StandardSocketOptions;
import java.net.UnixDomainSocketAddress;
import java.net.UnknownHostException;
import java.nio.channels.Channel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import org.slf4j.LoggerFactory;

/// Opens connections within a deadline, and turns failures into messages for users.
final class Connecting {
    /// Holds a few large writes, so that their threads need not wait for the server to read each one. TCP sizes its
    /// buffer automatically; a Unix socket is limited by `net.core.wmem_max`.
    private static final int SEND_BUFFER_BYTES = 1 << 20;

    /// The time without a response after which a message is logged.
    private static final Duration SILENCE = Duration.ofSeconds(10);

    private Connecting() {}

    /// An action that runs under a deadline.
    interface Step<T> {
        T run() throws IOException;
    }

    /// The exchange on a new connection, after the greeting and STARTTLS.
    interface Exchange<T> {
        T over(Dialogue dialogue) throws IOException;
    }

    /// Connects and runs the exchange. On failure it sends ABORT if possible, and closes the socket.
    ///
    /// @param deadline applies to each of the two steps; with zero, connecting is limited by
    ///     [RemoteOptions#connectDeadline] and the exchange has no limit
    static <T> T within(RemoteOptions options, Duration deadline, Exchange<T> exchange) throws BlockException {
        SocketChannel socket = connect(options, deadline.isZero() ? options.connectDeadline() : deadline);
        try {
            return inTime(
                    options, deadline, socket, () -> runDialogue(options, new Dialogue(Link.of(socket)), exchange));
        } catch (BlockException e) {
            Closer.closeQuietly(socket);
            throw e;
        }
    }

    private static <T> T runDialogue(RemoteOptions options, Dialogue dialogue, Exchange<T> exchange)
            throws IOException {
        try {
            dialogue.startTls(options);
            return exchange.over(dialogue);
        } catch (BlockException e) {
            dialogue.sendDisconnect();
            throw e;
        } catch (ProtocolException e) {
            throw e;
        } catch (IOException e) {
            // In TLS 1.3 the server checks our credentials after our side of the handshake has completed.
            throw dialogue.link().isEncrypted() && !words(e).contains("requires a client certificate")
                    ? new IOException(words(e) + "; the server may require other credentials", e)
                    : e;
        }
    }

    /// Runs a step under a deadline. The channel is closed if the step fails, except with a [BlockException], which
    /// is an orderly rejection by the server.
    ///
    /// @param time zero for no limit; a long wait is then logged
    static <T> T inTime(RemoteOptions options, Duration time, Channel channel, Step<T> step) throws BlockException {
        Deadline deadline =
                time.isZero() ? new Deadline(SILENCE, () -> warnOfNoReply(options)) : Deadline.closing(time, channel);
        try (deadline) {
            return step.run();
        } catch (IOException e) {
            if (!(e instanceof BlockException)) {
                Closer.closeQuietly(channel);
            }
            throw !time.isZero() && deadline.hasExpired()
                    ? late(options, time, e)
                    : explained(options, e instanceof BlockException b ? b.kind() : Kind.GONE, e);
        }
    }

    private static void warnOfNoReply(RemoteOptions options) {
        LoggerFactory.getLogger(Connecting.class)
                .warn(
                        "{}: no answer for {} s, still waiting; check that it is an NBD server and has not reached "
                                + "its connection limit",
                        options.uri(),
                        SILENCE.toSeconds());
    }

    private static BlockException late(RemoteOptions options, Duration time, IOException cause) {
        return new BlockException(
                Kind.TIMEOUT,
                "%s: no answer within %s ms; check that it is an NBD server and is responsive"
                        .formatted(options.uri(), time.toMillis()),
                cause);
    }

    private static SocketChannel connect(RemoteOptions options, Duration time) throws BlockException {
        SocketChannel passed = ConnectedSocket.take();
        if (passed != null) {
            return passed;
        }
        Address address = options.address();
        try {
            SocketChannel socket = options.dialer().connect(address, time);
            if (address instanceof Address.Unix) {
                socket.setOption(StandardSocketOptions.SO_SNDBUF, SEND_BUFFER_BYTES);
            }
            return socket;
        } catch (SocketTimeoutException e) {
            throw late(options, time, e);
        } catch (SocketException e) {
            String reason = "%s: %s".formatted(words(e), advice(address));
            throw explained(options, Kind.GONE, new SocketException(reason));
        } catch (IOException e) {
            throw explained(options, Kind.GONE, e);
        }
    }

    /// Returns what a new connection has reached.
    static ExportIdentity identify(RemoteOptions options, Link link) {
        String server;
        try {
            server = switch (link.socket().getRemoteAddress()) {
                case InetSocketAddress tcp -> tcp.getAddress().getHostAddress() + ":" + tcp.getPort();
                case UnixDomainSocketAddress unix -> realPath(unix.getPath()).toString();
                case null, default -> options.address().toString();
            };
        } catch (IOException _) {
            server = options.address().toString();
        }
        ClientTls tls = link.isEncrypted() ? options.tls() : null;
        String host = options.address() instanceof Address.Tcp tcp ? tcp.host() : "";
        return new ExportIdentity(
                server, options.uri().export(), tls == null ? null : Objects.requireNonNullElse(tls.hostname(), host));
    }

    /// A server may delete its socket. A passed socket has the unique path of a listener that has been deleted.
    private static Path realPath(Path socket) {
        try {
            return socket.toRealPath();
        } catch (IOException _) {
            return socket.toAbsolutePath();
        }
    }

    private static String advice(Address address) {
        return switch (address) {
            case Address.Unix(var path)
            when !Files.exists(path) -> "there is no socket %s; start the server, or correct the path".formatted(path);
            case Address.Unix(var path)
            when !Files.isWritable(path) ->
                "permission denied for the socket %s; check its owner and mode".formatted(path);
            case Address.Unix(var path) -> "no server listens on the socket %s; start it".formatted(path);
            case Address.Tcp tcp ->
                "no connection to %s; start the server there, or correct the host and port".formatted(tcp);
        };
    }

    private static BlockException explained(RemoteOptions options, Kind kind, Exception why) {
        String reason = why instanceof UnknownHostException
                ? "the host cannot be resolved (%s); correct the name, or give an IP address".formatted(words(why))
                : words(why);
        return new BlockException(kind, "%s: %s".formatted(options.uri(), reason), why);
    }

    static String words(Exception why) {
        return why.getMessage() == null ? why.toString() : why.getMessage();
    }
}
