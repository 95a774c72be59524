package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.NbdErrors;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Negotiation.Transmission;
import dev.lockstep.nbd.SiteCommand;
import dev.lockstep.unix.LoopThreads.LeadLost;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.channel.socket.ChannelInputShutdownEvent;
import io.netty.handler.ssl.SslCloseCompletionEvent;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// The transmission phase of one connection. Decodes requests, executes those that do not block, hands the others
/// to the [SlowPath], and enforces the memory quota.
///
/// All methods run on the connection's event loop, except [#completed].
public final class TransmissionHandler extends ChannelInboundHandlerAdapter
        implements Receiver.Source, Outbox.Releases, Request.Owner, FairScheduler.Participant {
    /// The maximum number of socket reads in one tick, which matters only while a large payload arrives.
    private static final int READS_PER_TICK = 8;

    private final Client connection;
    private final Channel channel;
    private final Gate gate;
    private final Replies replies;
    private final Input input;
    private final Outbox outbox;
    private final Allowance allowance;
    private final Admission admission;
    private final InlineCalls calls;
    private final InlineIo inline;
    private final FaultSource faults;
    private final Transmission agreed;
    private final FairScheduler scheduler;
    private final SlowPath slowPath;
    private final Closing closing;
    private final RequestDecoder decoder;
    private final RequestRules rules;

    /// The current request, valid while `decoding`. It waits for its turn, its payload or the memory quota.
    private final RequestHeader header;

    private boolean decoding;

    /// The input of the current step.
    private ByteBuf decoded = Unpooled.EMPTY_BUFFER;

    /// The fault that is injected into the current request.
    private FaultSource.@Nullable Verdict verdict;

    /// The write whose payload is being read into its own buffer.
    private @Nullable Request incoming;

    /// Nothing is decoded until [#takeTurn].
    private boolean waiting;

    /// The connection is already queued for its next turn.
    private boolean queued;

    private boolean expectLargePayload;
    private int reads;

    /// @param serverBytes the bytes held by the requests of all connections of the server
    public TransmissionHandler(
            Client connection,
            Channel channel,
            Transmission agreed,
            Gate gate,
            AtomicLong serverBytes,
            FaultSource faults) {
        this.connection = connection;
        this.channel = channel;
        this.gate = gate;
        this.replies = new Replies(agreed.style());
        LoopBuffers buffers = LoopBuffers.current();
        this.input = new Input(channel, buffers);
        this.outbox = new Outbox(channel, buffers, replies, agreed.export().statistics(), this);
        this.calls = new InlineCalls(channel.eventLoop(), gate, late -> run(() -> takeOver(late)));
        this.inline = new InlineIo(calls, replies, input, outbox, buffers, this);
        this.scheduler = buffers.scheduler;
        this.rules = new RequestRules(agreed);
        this.decoder = new RequestDecoder(rules, outbox, connection);
        this.header = decoder.header;
        this.allowance = new Allowance(serverBytes);
        this.closing = new Closing(connection, channel, outbox);
        this.slowPath = new SlowPath(channel, this, gate, outbox, allowance, rules, closing);
        this.admission = new Admission(header, allowance, replies.chunked, channel, outbox, this::retry);
        this.faults = faults;
        this.agreed = agreed;
    }

    /// Executes writes and flushes as [dev.lockstep.nbd.Exports#isReplica] describes.
    public void serveReplica() {
        slowPath.dispatcher.isReplica = true;
        inline.isReplica = true;
    }

    /// Accepts the [SiteCommand]s.
    ///
    /// @param sites returns the site of the image that is exported at present, or null
    public void offerSite(Supplier<@Nullable ImageSite> sites) {
        rules.hasSite = true;
        closing.site = new SiteSession(sites, channel);
    }

    @Override
    public SiteSession site() {
        return Objects.requireNonNull(closing.site);
    }

    @Override
    public ByteBuf nextInput() {
        reads++;
        Request request = incoming;
        if (request != null && input.arrivals == 0) {
            return request.payload().retain();
        }
        return input.next(expectLargePayload);
    }

    @Override
    public boolean wantsMore() {
        return isReading() && !waiting && input.arrivals == 0 && reads < READS_PER_TICK;
    }

    @Override
    public void channelRead(ChannelHandlerContext context, Object message) {
        ByteBuf bytes = (ByteBuf) message;
        Request request = incoming;
        if (request != null && Input.isSame(request.payload(), bytes)) {
            bytes.release();
            payloadGrew(request);
            return;
        }
        input.arrivals++;
        defer(() -> {
            input.arrivals--;
            if (isReading()) {
                decode(input.received(bytes));
            } else {
                closing.inputIgnored();
            }
        });
        calls.defer(bytes::release);
    }

    @Override
    public void channelReadComplete(ChannelHandlerContext context) {
        defer(this::endTick);
    }

    @Override
    public void userEventTriggered(ChannelHandlerContext context, Object event) {
        defer(() -> handle(context, event));
    }

    private void handle(ChannelHandlerContext context, Object event) {
        if (closing.phase() == Phase.ENDED) {
            if (event == ChannelInputShutdownEvent.INSTANCE) {
                channel.close();
            }
        } else if (event == ChannelInputShutdownEvent.INSTANCE || event == SslCloseCompletionEvent.SUCCESS) {
            closing.inputEnded = true;
            if (!waiting) {
                finish();
            }
        } else if (event == Client.Finish.INSTANCE) {
            if (isReading()) {
                closing.interrupt();
            }
            finish();
            connection.read(true);
        } else {
            context.fireUserEventTriggered(event);
        }
    }

    @Override
    public void channelInactive(ChannelHandlerContext context) {
        closing.socketClosed();
        dropInput();
        outbox.discard();
        closing.advance();
    }

    @Override
    public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
        defer(() -> connection.drop(cause));
    }

    @Override
    public Gate gate() {
        return gate;
    }

    @Override
    public Replies replies() {
        return replies;
    }

    @Override
    public int blockBytes() {
        return agreed.blockSize();
    }

    @Override
    public boolean isGone() {
        return !channel.isOpen();
    }

    /// Called on the request's thread.
    @Override
    public void completed(Request request) {
        slowPath.completed(request);
    }

    @Override
    public void pieceEnded(int error, String message, long failedAt) {
        admission.awaitsPiece = false;
        if (error != 0) {
            boolean _ = refuse(Unpooled.EMPTY_BUFFER, error, message, failedAt);
        }
        if (isReading()) {
            retry();
        } else {
            run(this::completeReply);
        }
    }

    @Override
    public void hold(long cost) {
        allowance.hold(cost);
    }

    @Override
    public void released(long cost) {
        allowance.release(cost);
        retry();
    }

    private void retry() {
        if (waiting) {
            awaitTurn();
        }
    }

    @Override
    public void takeTurn() {
        queued = false;
        defer(this::resume);
    }

    private void resume() {
        if (!isReading()) {
            return;
        }
        waiting = false;
        decode(input.kept());
        endTick();
        if (isReading() && !waiting) {
            connection.read(true);
            if (closing.inputEnded) {
                finish();
            }
        }
    }

    private void defer(Runnable step) {
        calls.defer(() -> run(step));
    }

    private void run(Runnable step) {
        try {
            step.run();
        } catch (LeadLost e) {
            throw e;
        } catch (RuntimeException | Error e) {
            connection.drop(e);
        }
    }

    /// Passes the request whose inline call hangs to the slow path, and continues with the next.
    private void takeOver(LateCall call) {
        inline.leaveTo(call, decoded);
        Request request = newRequest(admission.force());
        if (request.type == NbdProtocol.CMD_WRITE) {
            incoming = request;
            slowPath.repeatAfter(call, request);
            boolean _ = advance(input.kept());
        } else {
            slowPath.start(request);
        }
        resume();
    }

    private void decode(ByteBuf bytes) {
        decoded = bytes;
        boolean going = true;
        while (going && isReading() && !waiting) {
            if (outbox.isBackedUp() || (admission.awaitsPiece && incoming == null)) {
                waitForAllowance();
            } else {
                going = advance(bytes);
            }
        }
        if (isReading()) {
            input.keep(bytes);
        }
    }

    /// Takes one step.
    ///
    /// @return false if the step needs more bytes, or must wait for its turn or the quota
    private boolean advance(ByteBuf bytes) {
        Request request = incoming;
        if (request != null) {
            ByteBuf payload = request.payload();
            payload.writeBytes(bytes, Math.min(payload.writableBytes(), bytes.readableBytes()));
            payloadGrew(request);
            return incoming == null;
        }
        return decoding ? accept(bytes) : take(bytes);
    }

    private boolean take(ByteBuf bytes) {
        switch (decoder.next(bytes)) {
            case NEEDS_INPUT -> {
                return false;
            }
            case REFUSED -> {
                decoder.report(faults, agreed.export());
                return true;
            }
            case GARBAGE -> {
                connection.drop(decoder.garbage());
                return false;
            }
            case TAKEN -> decoder.report(faults, agreed.export());
        }
        decoding = true;
        verdict = faults.decide(header.type, header.offset, header.length);
        expectLargePayload = inline.leavesPayload(header);
        return accept(bytes);
    }

    private boolean accept(ByteBuf bytes) {
        return switch (header.type) {
            case NbdProtocol.CMD_READ, NbdProtocol.CMD_WRITE -> transfer(bytes);
            case NbdProtocol.CMD_FLUSH -> {
                decoding = verdict != null || !inline.flush(header);
                yield !decoding || dispatch(bytes);
            }
            case NbdProtocol.CMD_DISC -> {
                connection.disconnectRequested();
                decoding = false;
                yield finish();
            }
            default -> dispatch(bytes);
        };
    }

    /// Takes the next step of a read or a write.
    private boolean transfer(ByteBuf bytes) {
        if (verdict != null || admission.isQueued()) {
            return dispatch(bytes);
        }
        if (inline.isTurnSpent()) {
            waiting = true;
            awaitTurn();
            return false;
        }
        boolean reads = header.type == NbdProtocol.CMD_READ;
        try {
            return switch (reads ? inline.read(header) : inline.write(header, bytes)) {
                case DONE -> {
                    decoding = header.length > 0;
                    yield true;
                }
                case NEEDS_INPUT -> false;
                case DECLINED -> dispatch(bytes);
            };
        } catch (BlockException e) {
            int error = NbdErrors.errno(e.kind(), header.type);
            connection.failed(header.type, e);
            outbox.tally.recordDiskError(header.type, error, e.getMessage(), header.offset, header.length);
            return refuse(bytes, error, e.getMessage(), header.offset);
        }
    }

    private boolean refuse(ByteBuf bytes, int error, String message, long at) {
        decoding = false;
        outbox.tally.done(header.type, true, 0, header.beganNanos);
        long payloadLeft = header.type == NbdProtocol.CMD_WRITE ? header.length - inline.dropPayload() : 0;
        return decoder.refuse(bytes, payloadLeft, error, message, at) == RequestDecoder.Outcome.REFUSED;
    }

    /// Passes the rest of the request, or its next piece, to a virtual thread, as soon as the memory quota allows.
    private boolean dispatch(ByteBuf bytes) {
        long length = admission.admit(verdict != null, inline.isPiping());
        if (length == Admission.WAIT) {
            waitForAllowance();
            return false;
        }
        Request request = newRequest(length);
        if (header.type != NbdProtocol.CMD_WRITE && !SiteCommand.hasPayload(header.type)) {
            slowPath.start(request);
            return true;
        }
        incoming = request;
        inline.movePayloadTo(request.payload());
        return advance(bytes);
    }

    /// Creates the request for the admitted `length`.
    private Request newRequest(long length) {
        decoding = false;
        Request request = admission.create(length, decoder.contexts, verdict, this);
        decoding = !request.isLast;
        return request;
    }

    private void payloadGrew(Request request) {
        if (!request.needsPayload()) {
            incoming = null;
            slowPath.start(request);
        }
    }

    private void waitForAllowance() {
        waiting = true;
        connection.read(false);
    }

    private void awaitTurn() {
        if (!queued) {
            queued = true;
            scheduler.await(this, channel.eventLoop());
        }
    }

    private void endTick() {
        inline.turnEnds(!waiting && !decoding);
        reads = 0;
        outbox.flush();
    }

    private boolean isReading() {
        return closing.phase() == Phase.OPEN;
    }

    /// Stops accepting requests.
    ///
    /// @return false, since nothing more is to be decoded
    private boolean finish() {
        if (isReading()) {
            closing.begin();
            completeReply();
            dropInput();
            closing.advance();
        }
        return false;
    }

    /// A read whose reply has been partly sent also counts as in flight.
    private void completeReply() {
        if (decoding && admission.isReplyOwed()) {
            slowPath.start(newRequest(admission.force()));
        }
    }

    private void dropInput() {
        if (decoding || incoming != null || input.hasCarry()) {
            closing.inputIgnored();
        }
        admission.leaveQueue();
        input.drop();
        inline.dropPayload();
        Request request = incoming;
        if (request != null) {
            incoming = null;
            slowPath.discard(request);
        }
    }
}
