package dev.lockstep.qmp;

import dev.lockstep.nbd.tls.TlsFailure;
import java.io.IOException;
import java.nio.channels.ByteChannel;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The server's side of one connection: negotiation, commands in order, and events.
final class ServerConnection implements Caller {
    private static final Logger LOG = LoggerFactory.getLogger(ServerConnection.class);

    /// The maximum size of one command.
    private static final int COMMAND_BYTES_MAX = 1 << 20;

    /// How long a reply waits for space in the queue of a client that does not read.
    private static final Duration REPLY_TIMEOUT = Duration.ofSeconds(10);

    /// A host's monitor until the client selects a volume.
    private volatile QmpServer server;

    private final ByteChannel channel;
    private final long number;
    private final String description;
    private final MessageWriter outbox;

    /// Guards `goneActions` and `gone`.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Runnable> goneActions = new ArrayList<>();
    private boolean gone;
    private volatile boolean negotiated;

    /// Takes over the connection after the current reply. Only the reading thread sets it.
    private volatile QmpTunnel.@Nullable Receiver tunnel;

    ServerConnection(QmpServer server, ByteChannel channel, long number, String description) {
        this.server = server;
        this.channel = channel;
        this.number = number;
        this.description = description;
        this.outbox = new MessageWriter(channel);
    }

    /// Starts the connection's threads. A host has connections for each volume, so its threads are virtual. Only a
    /// client of the host's own monitor, such as a heartbeat, moves to a platform thread after the negotiation.
    void start() {
        // A Unix connection blocks in native calls.
        boolean virtual = server.volumes() != null && !(channel instanceof UnixConnection);
        Thread.Builder threads =
                virtual ? Thread.ofVirtual() : Thread.ofPlatform().daemon();
        boolean _ = outbox.offer(server.greeting());
        threads.name("qmp-write " + description).start(this::write);
        threads.name("qmp-read " + description).start(() -> read(new JsonStream(channel, COMMAND_BYTES_MAX, true)));
    }

    /// Returns the connection's sequence number on its server.
    long number() {
        return number;
    }

    /// Returns whether the client has sent `qmp_capabilities`.
    boolean isNegotiated() {
        return negotiated;
    }

    /// Returns whether the connection has become a [QmpTunnel].
    boolean isTunnel() {
        return tunnel != null;
    }

    @Override
    public String description() {
        return description;
    }

    @Override
    public int takeDescriptor() {
        return channel instanceof UnixConnection unix ? unix.takeDescriptor() : -1;
    }

    @Override
    public void whenGone(Runnable action) {
        lock.lock();
        try {
            if (!gone) {
                goneActions.add(action);
                return;
            }
        } finally {
            lock.unlock();
        }
        action.run();
    }

    @Override
    public boolean hasLeft() {
        return channel instanceof UnixConnection unix ? unix.hasEnded() : !channel.isOpen();
    }

    @Override
    public void disconnect() {
        List<Runnable> actions;
        lock.lock();
        try {
            if (gone) {
                return;
            }
            gone = true;
            actions = List.copyOf(goneActions);
        } finally {
            lock.unlock();
        }
        outbox.close();
        try {
            channel.close();
        } catch (IOException e) {
            LOG.debug("{}: closing: {}", description, e.getMessage());
        }
        server.forget(this);
        actions.forEach(Runnable::run);
    }

    /// Sends an event if the client has negotiated. Disconnects a client whose queue is full. The streams of a
    /// [SharedConnection] carry no events.
    void event(byte[] message) {
        if (negotiated && !Multiplexer.isStream(channel) && !outbox.offer(message)) {
            server.failures.warn("events", "disconnected %s: it does not read its events".formatted(description));
            disconnect();
        }
    }

    /// Waits for queued messages and the reply of a running command, at most until the time-out,
    /// and then closes the connection.
    void finish(Duration timeout) throws InterruptedException {
        outbox.awaitEmpty(timeout);
        disconnect();
    }

    private void write() {
        try {
            outbox.drainLoop();
        } catch (IOException e) {
            LOG.debug("{}: {}", description, e.getMessage());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            disconnect();
        }
    }

    private void read(JsonStream stream) {
        boolean moved = false;
        try {
            boolean open = true;
            while (open && tunnel == null) {
                if (negotiated && Thread.currentThread().isVirtual() && server.volumes() != null) {
                    Thread.ofPlatform().daemon().name("qmp-read " + description).start(() -> read(stream));
                    moved = true;
                    return;
                }
                open = answer(stream.next());
            }
            if (tunnel != null) {
                outbox.awaitEmpty(REPLY_TIMEOUT);
            }
        } catch (IOException e) {
            if (!negotiated && TlsFailure.isRejection(e)) {
                TlsFailure.report(
                        e,
                        (kind, why) -> server.admission.warn(
                                kind, "rejected the monitor client %s: %s".formatted(description, why)));
            }
            LOG.debug("{}: {}", description, e.getMessage());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
        } finally {
            if (!moved) {
                end();
            }
        }
    }

    /// A receiver gets even a connection that has failed, because it has to release its resources.
    private void end() {
        QmpTunnel.Receiver receiver = tunnel;
        try {
            if (receiver != null) {
                receiver.receive(channel);
            }
        } finally {
            disconnect();
        }
    }

    private boolean answer(JsonStream.@Nullable Item item) throws IOException, InterruptedException {
        return switch (item) {
            case null -> {
                // A client may shut down its sending side and still read the last reply.
                outbox.awaitEmpty(REPLY_TIMEOUT);
                yield false;
            }
            case JsonStream.Item.Document document -> {
                // The command may be the one that ends the server.
                outbox.await(true);
                try {
                    yield send(execute(document.json()));
                } finally {
                    outbox.await(false);
                }
            }
            case JsonStream.Item.Malformed malformed ->
                send(error(new QmpException("JSON parse error, " + malformed.reason())));
            case JsonStream.Item.TooLong tooLong -> {
                send(error(new QmpException("a command is longer than %d bytes".formatted(tooLong.limitBytes()))));
                outbox.awaitEmpty(REPLY_TIMEOUT);
                yield false;
            }
        };
    }

    private boolean send(ObjectNode reply) throws IOException, InterruptedException {
        if (outbox.send(Json.line(reply), REPLY_TIMEOUT)) {
            return true;
        }
        if (!outbox.isClosed()) {
            server.failures.warn("replies", "disconnected %s: it does not read its replies".formatted(description));
        }
        return false;
    }

    private ObjectNode execute(JsonNode document) throws InterruptedException {
        ObjectNode reply = outcome(document);
        JsonNode id = document.get("id");
        if (id != null) {
            reply.set("id", id);
        }
        return reply;
    }

    private ObjectNode outcome(JsonNode document) throws InterruptedException {
        try {
            Commands.Request request = Commands.request(document);
            QmpTunnel.Acceptor acceptor = negotiated ? null : server.tunnel(request.command());
            if (acceptor != null) {
                tunnel = acceptor.accept(request.arguments());
                return Json.object().set("return", Json.object());
            }
            boolean negotiation = request.command().equals(QmpServer.NEGOTIATE);
            if (negotiated == negotiation) {
                throw Commands.notFound(
                        negotiated
                                ? "The capabilities have been negotiated already"
                                : "Before any other command, '%s' ends the negotiation".formatted(QmpServer.NEGOTIATE));
            }
            if (negotiation) {
                selectVolume(request.arguments());
            }
            JsonNode value = server.run(request, this);
            negotiated = true;
            ObjectNode reply = Json.object();
            reply.set("return", value);
            return reply;
        } catch (QmpException e) {
            return error(e);
        } catch (IOException e) {
            return error(new QmpException(String.valueOf(e.getMessage())));
        } catch (RuntimeException | VirtualMachineError e) {
            // The arguments may hold a key or a password.
            LOG.error("{}: the command {} failed unexpectedly", description, document.path("execute"), e);
            return error(new QmpException("internal error: " + e));
        }
    }

    /// Moves to the monitor of the volume that the arguments name, if any, and removes that argument.
    private void selectVolume(ObjectNode arguments) throws QmpException {
        QmpServer host = server;
        QmpServer.Volumes volumes = host.volumes();
        JsonNode name = volumes == null ? null : arguments.remove(QmpServer.VOLUME);
        if (volumes != null && name != null) {
            QmpServer selected = volumes.monitorOf(name.asString(""));
            selected.adopt(this);
            server = selected;
            host.forget(this);
            if (outbox.isClosed()) {
                selected.forget(this);
            }
        }
    }

    private static ObjectNode error(QmpException e) {
        ObjectNode reply = Json.object();
        reply.putObject("error").put("class", e.errorClass().wireName()).put("desc", e.description());
        return reply;
    }
}
