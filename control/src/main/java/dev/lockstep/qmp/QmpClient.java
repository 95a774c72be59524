package dev.lockstep.qmp;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsChannel;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.nio.channels.ByteChannel;
import java.nio.channels.Channels;
import java.nio.channels.ReadableByteChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import javax.net.ssl.SSLEngine;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// A connection to a QMP monitor. Thread-safe: each [#execute] waits for its own reply.
///
/// The [Listener] runs on the client's reading thread. It must not block, and in particular must
/// not call the same client. If the peer closes the connection, the events and replies that it has
/// sent are delivered before the loss is reported to the listener, to a call or by [#isOpen].
public final class QmpClient implements AutoCloseable {
    /// Receives events and the loss of the connection.
    public interface Listener {
        /// Receives an event.
        default void event(Event event) {}

        /// Receives each event as the server sent it, with its timestamp, before [#event] does.
        default void eventMessage(ObjectNode message) {}

        /// Called once if the connection is lost other than by [QmpClient#close].
        default void lost(IOException cause) {}
    }

    /// The maximum size of a reply or event; far more than a status with hundreds of nodes.
    private static final int MESSAGE_BYTES_MAX = 16 << 20;

    private static final String ID = "id";
    private static final Duration TLS_PROBE_DELAY = Duration.ofSeconds(1);

    static {
        rehearse();
    }

    /// The outcome of a call: a reply, or the reason why none will arrive.
    private sealed interface Outcome {
        record Reply(ObjectNode message) implements Outcome {}

        record Lost(IOException cause) implements Outcome {}
    }

    private final Address address;
    private final ByteChannel channel;
    private final Listener listener;
    private final MessageWriter outbox;
    private final AtomicLong nextId = new AtomicLong();
    private final Map<Long, BlockingQueue<Outcome>> waiting = new ConcurrentHashMap<>();
    private final AtomicReference<@Nullable IOException> end = new AtomicReference<>();
    private volatile boolean host;

    private QmpClient(Address address, ByteChannel channel, Listener listener) {
        this.address = address;
        this.channel = channel;
        this.listener = listener;
        this.outbox = new MessageWriter(channel);
    }

    /// Serializes and parses one message, so that class loading in a new process does not count
    /// against a peer's time-out.
    private static void rehearse() {
        byte[] line =
                Json.line(Json.object().put("execute", QmpServer.NEGOTIATE).put(ID, 1));
        try (ReadableByteChannel channel = Channels.newChannel(new ByteArrayInputStream(line))) {
            Object _ = new JsonStream(channel, MESSAGE_BYTES_MAX, false).next();
        } catch (IOException e) {
            throw new IllegalStateException("it reads from memory", e);
        }
    }

    /// Connects and negotiates capabilities.
    ///
    /// @param timeout for the whole operation
    public static QmpClient connect(Address address, Duration timeout, Listener listener)
            throws IOException, InterruptedException {
        return connect(address, timeout, null, listener);
    }

    /// Connects and negotiates capabilities, over TLS unless `tls` is null.
    public static QmpClient connect(Address address, Duration timeout, @Nullable ClientTls tls, Listener listener)
            throws IOException, InterruptedException {
        return connect(address, timeout, tls, null, listener);
    }

    /// Connects to the monitor of one volume. The connection needs no platform thread.
    ///
    /// @param volume selects the volume if the monitor [belongs to a host][#isHost]; null for the monitor itself
    public static QmpClient connect(
            Address address, Duration timeout, @Nullable ClientTls tls, @Nullable String volume, Listener listener)
            throws IOException, InterruptedException {
        SSLEngine engine = tls == null ? null : tls.newEngine(address);
        SocketChannel socket = dial(address, timeout);
        ByteChannel channel = engine == null ? socket : TlsChannel.of(socket, engine);
        return negotiate(address, channel, timeout, tls == null && address instanceof Address.Tcp, volume, listener);
    }

    /// Takes ownership of a connection, and negotiates capabilities.
    ///
    /// @param mayExpectTls whether a missing greeting may mean that the server waits for a TLS handshake
    static QmpClient negotiate(
            Address address,
            ByteChannel channel,
            Duration timeout,
            boolean mayExpectTls,
            @Nullable String volume,
            Listener listener)
            throws IOException, InterruptedException {
        QmpClient client = new QmpClient(address, channel, listener);
        // The greeting is awaited as the reply to request 0.
        BlockingQueue<Outcome> greeting = client.expect(client.nextId.getAndIncrement());
        Thread.Builder threads = volume == null ? Thread.ofPlatform().daemon() : Thread.ofVirtual();
        Thread reader = threads.name("qmp-client-read " + address).start(client::read);
        threads.name("qmp-client-write " + address).start(() -> client.write(reader));
        boolean usable = false;
        try {
            ObjectNode first = mayExpectTls
                    ? client.awaitPlainGreeting(greeting, timeout)
                    : client.await("sent no greeting", greeting, timeout);
            if (!first.has("QMP")) {
                throw new IOException(address + " did not send a QMP greeting");
            }
            client.host = first.path("QMP").path(QmpServer.HAS_VOLUMES).asBoolean();
            ObjectNode selection = Json.object();
            if (client.host && volume != null) {
                selection.put(QmpServer.VOLUME, volume);
            }
            client.execute(QmpServer.NEGOTIATE, selection, timeout);
            usable = true;
            return client;
        } finally {
            if (!usable) {
                client.close();
            }
        }
    }

    /// Waits for the greeting on TCP without TLS. A TLS server waits for its client to begin, so
    /// after a second the client sends white space: a monitor ignores it, and a TLS server closes
    /// the connection.
    private ObjectNode awaitPlainGreeting(BlockingQueue<Outcome> greeting, Duration timeout)
            throws IOException, InterruptedException {
        String failing = "sent no greeting (it is very busy, or expects TLS)";
        if (timeout.compareTo(TLS_PROBE_DELAY) <= 0) {
            return await(failing, greeting, timeout);
        }
        try {
            return await(failing, greeting, TLS_PROBE_DELAY);
        } catch (SocketTimeoutException _) {
            boolean _ = outbox.offer(" ".repeat(16).getBytes(StandardCharsets.US_ASCII));
        }
        try {
            return await(failing, greeting, timeout.minus(TLS_PROBE_DELAY));
        } catch (SocketTimeoutException e) {
            throw e;
        } catch (IOException e) {
            throw new IOException(
                    address + " closed the connection without a greeting, so it probably requires TLS;"
                            + " pass --tls-psk or --tls-certificates on both sides",
                    e);
        }
    }

    /// Whether the address is that of a host with many volumes.
    public boolean isHost() {
        return host;
    }

    /// Runs a command and waits for its reply.
    ///
    /// @return the reply's `return` value
    /// @throws QmpException if the server returns an error
    /// @throws SocketTimeoutException if no reply arrives in time; the command may or may not have
    ///     run
    /// @throws IOException as soon as the connection is lost
    public JsonNode execute(String command, ObjectNode arguments, Duration timeout)
            throws IOException, InterruptedException {
        long id = nextId.getAndIncrement();
        ObjectNode request = Json.object().put("execute", command);
        if (!arguments.isEmpty()) {
            request.set("arguments", arguments);
        }
        request.put(ID, id);
        BlockingQueue<Outcome> reply = expect(id);
        try {
            if (!outbox.offer(Json.line(request), timeout) && !outbox.isClosed()) {
                throw new SocketTimeoutException(address + " does not read its commands");
            }
            return value(command, await("did not answer '" + command + "'", reply, timeout));
        } finally {
            waiting.remove(id);
        }
    }

    /// Returns false once the connection is known to be closed.
    public boolean isOpen() {
        return end.get() == null;
    }

    /// Closes the connection. Waiting calls fail.
    @Override
    public void close() {
        boolean _ = end(new IOException("the connection to %s was closed".formatted(address)));
    }

    private static SocketChannel dial(Address address, Duration timeout) throws IOException {
        try {
            return Dialer.DEFAULT.connect(address, timeout);
        } catch (IOException e) {
            String reason = e instanceof UnknownHostException ? "unknown host" : String.valueOf(e.getMessage());
            throw new IOException("cannot connect to %s: %s".formatted(address, reason), e);
        }
    }

    private BlockingQueue<Outcome> expect(long id) {
        BlockingQueue<Outcome> reply = new ArrayBlockingQueue<>(1);
        waiting.put(id, reply);
        IOException cause = end.get();
        if (cause != null) {
            boolean _ = reply.offer(new Outcome.Lost(cause));
        }
        return reply;
    }

    private ObjectNode await(String failing, BlockingQueue<Outcome> reply, Duration timeout)
            throws IOException, InterruptedException {
        Outcome outcome = reply.poll(timeout.toNanos(), TimeUnit.NANOSECONDS);
        return switch (outcome) {
            case null ->
                throw new SocketTimeoutException("%s %s within %d ms".formatted(address, failing, timeout.toMillis()));
            case Outcome.Reply answered -> answered.message();
            case Outcome.Lost lost ->
                throw new IOException(String.valueOf(lost.cause().getMessage()), lost.cause());
        };
    }

    private JsonNode value(String command, ObjectNode reply) throws IOException {
        JsonNode value = reply.get("return");
        if (value != null) {
            return value;
        }
        JsonNode error = reply.path("error");
        ErrorClass kind = ErrorClass.of(error.path("class").asString());
        throw new QmpException(
                kind,
                kind == ErrorClass.COMMAND_NOT_FOUND
                        ? ("the monitor at %s has no command '%s', so it belongs to a different kind of server; check the "
                                        + "address")
                                .formatted(address, command)
                        : error.path("desc").asString("an error without a description"));
    }

    private void write(Thread reader) {
        try {
            try {
                outbox.drainLoop();
            } catch (IOException e) {
                // Closing the channel now would discard the peer's last messages.
                outbox.close();
                boolean _ = reader.join(MessageWriter.LAST_READ_TIMEOUT);
                lose(e.getMessage(), e);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        }
    }

    private void read() {
        try {
            JsonStream stream = new JsonStream(channel, MESSAGE_BYTES_MAX, false);
            boolean open = true;
            while (open) {
                open = accept(stream.next());
            }
        } catch (IOException e) {
            lose(e.getMessage(), e);
        } catch (JacksonException e) {
            lose("the peer sent an invalid event: " + e.getOriginalMessage());
        }
    }

    private boolean accept(JsonStream.@Nullable Item item) {
        switch (item) {
            case null -> lose("the peer closed the connection");
            case JsonStream.Item.Document(ObjectNode message) -> {
                dispatch(message);
                return true;
            }
            case JsonStream.Item.Document _ -> lose("the peer sent something other than a JSON object");
            case JsonStream.Item.Malformed(String reason) ->
                lose(
                        reason.contains("NBDMAGIC")
                                ? "this is an NBD server, not a monitor"
                                : "the peer sent invalid JSON: " + reason);
            case JsonStream.Item.TooLong(int limitBytes) ->
                lose("the peer sent a message of more than %d bytes".formatted(limitBytes));
        }
        return false;
    }

    private void dispatch(ObjectNode message) {
        if (message.path("event").isString()) {
            listener.eventMessage(message);
            JsonNode data = message.get("data");
            listener.event(new Event(
                    message.path("event").stringValue(null),
                    data instanceof ObjectNode object ? object : Json.object()));
            return;
        }
        BlockingQueue<Outcome> reply = waiting.get(message.path(ID).asLong(0));
        if (reply != null) {
            boolean _ = reply.offer(new Outcome.Reply(message));
        }
    }

    private void lose(String reason) {
        lose(reason, null);
    }

    private void lose(@Nullable String reason, @Nullable IOException failure) {
        IOException cause = new IOException("the connection to %s was lost: %s".formatted(address, reason), failure);
        if (end(cause)) {
            listener.lost(cause);
        }
    }

    /// Closes the connection and fails all waiting calls.
    ///
    /// @return false if it was already closed
    private boolean end(IOException cause) {
        if (!end.compareAndSet(null, cause)) {
            return false;
        }
        outbox.close();
        try {
            channel.close();
        } catch (IOException e) {
            cause.addSuppressed(e);
        }
        for (BlockingQueue<Outcome> reply : waiting.values()) {
            boolean _ = reply.offer(new Outcome.Lost(cause));
        }
        return true;
    }
}
