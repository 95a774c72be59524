package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Closer;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.graph.ExportIdentity;
import dev.lockstep.nbd.Deadline;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.SiteCommand;
import java.io.EOFException;
import java.io.IOException;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import java.nio.channels.ClosedChannelException;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// One connection to an export in the transmission phase. Replies may arrive in any order.
///
/// It rejects requests that the server did not advertise. It has no clock; [RemoteDevice] enforces deadlines.
public final class NbdConnection implements AutoCloseable {
    private final RemoteOptions options;
    private final Link link;
    private final Consumer<BlockException> onLoss;
    private final RemoteExport export;
    private final InFlight inFlight;
    private final Outgoing outgoing;
    private final ReplyReader replies;
    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();

    final ExportIdentity identity;

    /// Whether the server accepts [SiteCommand]s.
    final boolean hasSite;

    /// The oldest request at the last tick, and for how many ticks it has been that. Used only by the watchdog.
    private @Nullable ClientRequest oldest;

    private int ticksOfOldest;

    private NbdConnection(
            RemoteOptions options, Dialogue dialogue, RemoteExport export, Consumer<BlockException> onLoss) {
        this.options = options;
        this.link = dialogue.link();
        this.onLoss = onLoss;
        this.export = export;
        this.identity = Connecting.identify(options, link);
        this.hasSite = dialogue.hasSite;
        this.inFlight = new InFlight(options.maxInFlight());
        this.outgoing = new Outgoing(this, link, inFlight, export.headers());
        Incoming incoming = new Incoming(inFlight, dialogue.input(), export);
        this.replies = new ReplyReader(this, incoming, inFlight, options.waitersRead());
    }

    /// The system's error messages for an unreachable host, which the JDK reports only as text.
    private static final String UNANSWERED = ".*(timed out|[Nn]o route|unreachable|is down).*";

    /// The time limit for sending DISC.
    static final Duration DISCONNECT_TIMEOUT = Duration.ofSeconds(5);

    /// Connects and negotiates within the given deadline (see [Connecting#within]), and requests the image's site.
    ///
    /// @param onLoss called once, on any thread, when the connection ends other than by close or abort; it must not
    ///     block
    static NbdConnection connect(RemoteOptions options, Duration deadline, Consumer<BlockException> onLoss)
            throws BlockException {
        NbdConnection connection = Connecting.within(options, deadline, dialogue -> {
            RemoteExport export = Handshake.enter(dialogue, options);
            return new NbdConnection(options, dialogue, export, onLoss);
        });
        connection.replies.start();
        return connection;
    }

    /// A connection whose handshake is done.
    static NbdConnection over(RemoteOptions options, Dialogue dialogue, RemoteExport export) {
        NbdConnection connection = new NbdConnection(options, dialogue, export, _ -> {});
        connection.replies.start();
        return connection;
    }

    /// Returns the export as the server described it.
    public RemoteExport export() {
        return export;
    }

    /// Whether the connection is encrypted.
    public boolean isEncrypted() {
        return link.isEncrypted();
    }

    /// Whether the connection has ended.
    boolean isLost() {
        return failure.get() != null;
    }

    /// Why the connection has ended, or null while it works.
    @Nullable
    BlockException loss() {
        return failure.get();
    }

    /// Returns whether the server ended the connection. This is false after a timeout, where the client or its
    /// kernel ended it and the server may still be running.
    boolean wasEndedByServer() {
        BlockException loss = failure.get();
        return loss != null
                && loss.getCause() instanceof IOException cause
                && !(cause instanceof ProtocolException
                        || cause instanceof BlockException
                        || cause instanceof ClosedChannelException
                        || cause instanceof SocketTimeoutException
                        || Connecting.words(cause).matches(UNANSWERED));
    }

    String description() {
        return options.uri().format();
    }

    /// Sends a request without waiting for its reply. Blocks while [RemoteOptions#maxInFlight] requests are in
    /// flight.
    ///
    /// @param command one of `NbdProtocol.CMD_*`
    /// @param flags `NbdProtocol.CMD_FLAG_*`
    /// @param length in bytes; for READ and WRITE, the remaining bytes of `payload`
    /// @param payload the bytes to write or the buffer to read into, otherwise null. Its position is not moved, and
    ///     the request owns it until the request has settled.
    public Pending start(int command, int flags, long offset, long length, @Nullable ByteBuffer payload) {
        return startRequest(command, flags, offset, length, payload);
    }

    /// Succeeds if the connection works and sends nothing.
    ClientRequest startNothing() {
        return startRequest(ClientRequest.NOTHING, 0, 0, 0, ByteBuffer.allocate(0));
    }

    void checkContext(String context) throws BlockException {
        if (export.contextId(context) == null) {
            throw new BlockException(
                    Kind.UNSUPPORTED,
                    "%s: the server does not provide the metadata context '%s'".formatted(description(), context));
        }
    }

    /// Queries a negotiated metadata context for a range. The result may end before the range does.
    ClientRequest startStatus(String context, long offset, long length) {
        Integer id = export.contextId(context);
        int flags = ExtentLimit.isFirstOnly() ? NbdProtocol.CMD_FLAG_REQ_ONE : 0;
        if (id == null || export.contexts().size() == 1 || !export.has(NbdProtocol.FLAG_BLOCK_STATUS_PAYLOAD)) {
            return startRequest(NbdProtocol.CMD_BLOCK_STATUS, flags, offset, length, null);
        }
        return startRequest(
                NbdProtocol.CMD_BLOCK_STATUS,
                flags | NbdProtocol.CMD_FLAG_PAYLOAD_LEN,
                offset,
                length,
                ByteBuffer.allocate(8 + 4).putLong(length).putInt(id).flip());
    }

    ClientRequest startRequest(int command, int flags, long offset, long length, @Nullable ByteBuffer payload) {
        String refusal = export.refusal(command, flags, offset, length);
        ClientRequest request = newRequest(command, flags, offset, length, payload);
        if (refusal != null) {
            request.fail(Kind.INVALID, refusal, null);
            return request;
        }
        inFlight.add(request);
        send(request);
        return request;
    }

    /// Adds a write without flags to a record. It does not block.
    ClientRequest startWriteNow(WriteRecord record, long offset, ByteBuffer payload) {
        String refusal = export.refusal(NbdProtocol.CMD_WRITE, 0, offset, payload.remaining());
        ClientRequest request = newRequest(NbdProtocol.CMD_WRITE, 0, offset, payload.remaining(), payload);
        record.addReply(request);
        if (refusal != null) {
            request.fail(Kind.INVALID, refusal, null);
        } else if (!inFlight.tryAdd(request)) {
            record.block();
            Thread.startVirtualThread(() -> {
                inFlight.add(request);
                send(request);
            });
        } else if (isLost()) {
            send(request);
        } else {
            outgoing.sendWith(record, request);
        }
        return request;
    }

    /// Sends a request to the image's site. Its length is that of `bytes`, which are the payload or receive the reply.
    ClientRequest startSite(SiteCommand command, int flags, long offset, ByteBuffer bytes) {
        ClientRequest request = newRequest(command.code(), flags, offset, bytes.remaining(), bytes);
        inFlight.add(request);
        send(request);
        return request;
    }

    /// Sends a request that has a slot, through which it is failed if the connection ends.
    private void send(ClientRequest request) {
        BlockException lost = failure.get();
        if (lost == null) {
            outgoing.send(request, inFlight.count() == 1);
        } else {
            failAsLost(request, lost);
        }
    }

    private ClientRequest newRequest(int command, int flags, long offset, long length, @Nullable ByteBuffer payload) {
        boolean announced = ClientRequest.isWrite(command) && export.headers() == HeaderStyle.EXTENDED;
        ClientRequest request = new ClientRequest(
                this,
                command,
                announced ? flags | NbdProtocol.CMD_FLAG_PAYLOAD_LEN : flags,
                offset,
                length,
                payload == null ? null : payload.duplicate());
        if (command == NbdProtocol.CMD_BLOCK_STATUS) {
            boolean filtered = (flags & NbdProtocol.CMD_FLAG_PAYLOAD_LEN) != 0;
            request.contextsAsked = filtered ? 1 : Math.max(1, export.contexts().size());
        }
        return request;
    }

    void retire(ClientRequest request) {
        inFlight.remove(request);
    }

    ReplyReader replies() {
        return replies;
    }

    /// Called by the thread that detects the end of the connection.
    void lose(Exception cause) {
        String why = cause instanceof ProtocolException || cause instanceof EOFException
                ? Connecting.words(cause)
                : "the connection was lost: " + Connecting.words(cause);
        BlockException loss = new BlockException(Kind.GONE, "%s: %s".formatted(description(), why), cause);
        if (cause instanceof ServerShutdown) {
            sendDisconnect();
        }
        if (end(loss)) {
            onLoss.accept(loss);
        }
    }

    /// Fails all requests in flight and all later ones, without notifying the listener.
    public void abort(BlockException cause) {
        end(cause);
    }

    /// Close the socket first, to end any read or write that holds a buffer.
    private boolean end(BlockException cause) {
        if (!failure.compareAndSet(null, cause)) {
            return false;
        }
        Closer.closeQuietly(link);
        inFlight.forEach(request -> failAsLost(request, cause));
        replies.end();
        return true;
    }

    private void failAsLost(ClientRequest request, BlockException cause) {
        String why = String.valueOf(cause.getMessage());
        String prefix = description() + ": ";
        request.lose(Kind.GONE, why.startsWith(prefix) ? why.substring(prefix.length()) : why, cause);
    }

    /// Aborts the connection if a request is waiting for a dead host.
    void checkHost() {
        if (inFlight.count() > 0 && link.isHostGone()) {
            lose(new SocketTimeoutException("its host does not answer"));
        }
    }

    /// Advances the watchdog by one tick, and aborts the connection if one request has been the oldest for more than
    /// `ticksMax`. That request fails with TIMEOUT, and the others with GONE. The time that a request spends behind
    /// older ones does not count, because a slow link with a long queue is not a dead server.
    void tick(int ticksMax) {
        ClientRequest now = inFlight.oldest();
        ticksOfOldest = now != null && now.equals(oldest) ? ticksOfOldest + 1 : 0;
        oldest = now;
        if (now != null && ticksOfOldest >= ticksMax * now.deadlines()) {
            now.lose(Kind.TIMEOUT, "no reply within " + deadline(), null);
            lose(new SocketTimeoutException("a request had no reply within " + deadline()));
        }
    }

    private String deadline() {
        return options.requestDeadline().toMillis() + " ms";
    }

    /// Sends DISC, unless no slot is free.
    private void sendDisconnect() {
        ClientRequest goodbye = newRequest(NbdProtocol.CMD_DISC, 0, 0, 0, null);
        if (!inFlight.tryAdd(goodbye)) {
            return;
        }
        try (Deadline _ = Deadline.closing(DISCONNECT_TIMEOUT, link)) {
            send(goodbye);
            goodbye.await();
            link.sendCloseNotify();
        } catch (BlockException _) {
            // The connection was lost meanwhile, so DISC is unnecessary.
        }
    }

    /// Sends DISC and closes the socket. No request may be in flight.
    @Override
    public void close() {
        if (failure.get() == null) {
            sendDisconnect();
        }
        end(new BlockException(Kind.GONE, "it was closed"));
    }
}
