package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Deadline;
import java.io.IOException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.StandardSocketOptions;
import java.net.UnknownHostException;
import java.nio.channels.Channel;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.time.Duration;
import org.slf4j.LoggerFactory;

/// Makes connections, in time, and says in words for people what went wrong.
final class Connecting {
    /// A few of the largest usual writes, so that their threads need not wait for the server to
    /// read each. TCP sizes its buffer by itself; for a Unix socket the system allows up to
    /// `net.core.wmem_max`.
    private static final int SEND_BUFFER_BYTES = 1 << 20;

    /// After how long a silence somebody may wonder.
    private static final Duration SILENCE = Duration.ofSeconds(10);

    private Connecting() {}

    /// What is done while the clock runs.
    interface Step<T> {
        T run() throws IOException;
    }

    /// What is said on a new connection, after the greeting and the beginning of TLS.
    interface Talk<T> {
        T over(Dialogue dialogue) throws IOException;
    }

    /// Connects and talks. If that fails, the server is told if it can be, and the socket is
    /// closed.
    ///
    /// @param deadline for each of the two; with zero there is [RemoteOptions#connectDeadline] to
    ///     connect, and all the time that the server needs to talk
    static <T> T within(RemoteOptions options, Duration deadline, Talk<T> talk) throws BlockException {
        SocketChannel socket = connect(options, deadline.isZero() ? options.connectDeadline() : deadline);
        try {
            return inTime(options, deadline, socket, () -> converse(options, new Dialogue(Link.of(socket)), talk));
        } catch (BlockException e) {
            NbdConnection.closeQuietly(socket);
            throw e;
        }
    }

    private static <T> T converse(RemoteOptions options, Dialogue dialogue, Talk<T> talk) throws IOException {
        try {
            dialogue.startTls(options);
            return talk.over(dialogue);
        } catch (BlockException e) {
            dialogue.sayGoodbye();
            throw e;
        } catch (ProtocolException e) {
            throw e;
        } catch (IOException e) {
            // In TLS 1.3 a server judges what we have shown after our side of the handshake.
            throw dialogue.link().isEncrypted()
                    ? new IOException(words(e) + "; the server may require other credentials", e)
                    : e;
        }
    }

    /// Takes a step in time. The channel is closed if that fails, unless with a [BlockException],
    /// which is a server's proper refusal.
    ///
    /// @param time zero for as long as it takes; people are told if that is long
    static <T> T inTime(RemoteOptions options, Duration time, Channel channel, Step<T> step) throws BlockException {
        Deadline deadline =
                time.isZero() ? new Deadline(SILENCE, () -> tellOfSilence(options)) : Deadline.closing(time, channel);
        try (deadline) {
            return step.run();
        } catch (IOException e) {
            if (!(e instanceof BlockException)) {
                NbdConnection.closeQuietly(channel);
            }
            throw !time.isZero() && deadline.hasExpired()
                    ? late(options, time, e)
                    : explained(options, e instanceof BlockException b ? b.kind() : Kind.GONE, e);
        }
    }

    private static void tellOfSilence(RemoteOptions options) {
        LoggerFactory.getLogger(Connecting.class)
                .warn(
                        "{}: no answer for {} s, still waiting; check that it is an NBD server and has not reached " + "its connection limit",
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

    private static String advice(Address address) {
        return switch (address) {
            case Address.Unix(var path)
            when !Files.exists(path) -> "there is no socket %s; start the server, or correct the path".formatted(path);
            case Address.Unix(var path)
            when !Files.isWritable(path) -> "permission denied for the socket %s; check its owner and mode".formatted(path);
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
