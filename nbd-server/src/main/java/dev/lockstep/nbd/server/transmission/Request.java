package dev.lockstep.nbd.server.transmission;

import static dev.lockstep.nbd.NbdProtocol.CMD_BLOCK_STATUS;
import static dev.lockstep.nbd.NbdProtocol.CMD_CACHE;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_DF;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_FAST_ZERO;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_FUA;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_NO_HOLE;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLAG_REQ_ONE;
import static dev.lockstep.nbd.NbdProtocol.CMD_FLUSH;
import static dev.lockstep.nbd.NbdProtocol.CMD_READ;
import static dev.lockstep.nbd.NbdProtocol.CMD_RESIZE;
import static dev.lockstep.nbd.NbdProtocol.CMD_TRIM;
import static dev.lockstep.nbd.NbdProtocol.CMD_WRITE;
import static dev.lockstep.nbd.NbdProtocol.CMD_WRITE_ZEROES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.Pending;
import dev.lockstep.block.QuotaExceeded;
import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.ContextSelection.Selected;
import dev.lockstep.nbd.NbdErrors;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.SiteCommand;
import dev.lockstep.unix.LoopThreads.LeadLost;
import io.netty.buffer.ByteBuf;
import java.nio.ByteBuffer;
import java.util.EnumSet;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// One slow-path request. It is decoded on the event loop, executed where the [Dispatcher] decides, and answered on the
/// event loop. Only one thread accesses it at a time.
final class Request implements Runnable {
    /// The size of each read that a CACHE request issues.
    private static final int CACHE_STEP_BYTES = 1 << 20;

    /// The limit for one CACHE request. The command is a hint, so the rest of the range is ignored.
    private static final long CACHE_BYTES_MAX = NbdProtocol.PAYLOAD_BYTES_MAX;

    /// The offset of the read data in a reply's buffer. The data starts at a page boundary, directly after its
    /// header.
    static final int READ_AT = LoopBuffers.PAGE_BYTES;

    /// The most that is zeroed or discarded in one step. Between steps the gate can be quiesced, and a disconnected
    /// client is detected.
    private static final long ZERO_STEP_BYTES = 1 << 30;

    /// The state that all requests of a connection share.
    interface Owner {
        /// Returns the gate that executes the requests.
        Gate gate();

        /// Returns the executor of the [SiteCommand]s, which the client must have negotiated.
        SiteSession site();

        /// Returns the encoder of the replies.
        Replies replies();

        /// Returns the required alignment of offsets and lengths.
        int blockBytes();

        /// Returns whether the client has disconnected. Thread-safe.
        boolean isGone();

        /// Called on the request's thread, just before it exits.
        void completed(Request request);

        /// Called on the event loop for a piece that is not the last of its request, instead of the final reply.
        ///
        /// @param error 0, or the error that fails the whole request
        void pieceEnded(int error, String message, long failedAt);
    }

    final int type;
    final long cookie;
    final long cost;

    /// The injected fault, or null.
    final FaultSource.@Nullable Verdict verdict;

    final long origin;
    final long offset;
    final long length;

    /// Whether this is the whole request, or its last piece.
    final boolean isLast;

    private final long beganNanos;
    private final int flags;
    private final List<Selected> contexts;
    private final Owner owner;
    private final Gate gate;
    private final Replies replies;

    /// The offset up to which the request has been executed.
    private long at;

    /// The payload of a write; the bytes of a CACHE; the whole reply of a read or BLOCK_STATUS.
    private @Nullable ByteBuf buffer;

    /// A request counts as failed until all of it has been executed, so that one that is skipped is not acknowledged.
    private int error = NbdProtocol.EIO;

    private String message = "internal error: the request was not completed";

    /// The cause of a failure that the operator should know of.
    private @Nullable Throwable failure;

    /// Whether only a flush remains to be executed.
    private boolean awaitsFlush;

    /// Whether a part of the payload is neither written nor in the buffer.
    private boolean isIncomplete;

    /// The parts of a write that [#startNow] has tried to start, and that write unless the device has declined it.
    private @Nullable WriteRecord record;

    private @Nullable Pending started;
    private boolean isExecuted;

    /// The next in the stack of finished requests; see [CompletedRequests].
    @Nullable
    Request next;

    /// @param length that of the header, or of its next piece
    /// @param contexts the metadata contexts of a BLOCK_STATUS request
    /// @param buffer at least [#bufferBytes] bytes, or null if that is 0
    Request(
            RequestHeader header,
            long length,
            List<Selected> contexts,
            long cost,
            FaultSource.@Nullable Verdict verdict,
            @Nullable ByteBuf buffer,
            Owner owner) {
        this.type = header.type;
        this.flags = header.flags;
        this.awaitsFlush = header.type == CMD_FLUSH;
        this.cookie = header.cookie;
        this.origin = header.origin;
        this.offset = header.offset;
        this.at = header.offset;
        this.length = length;
        this.isLast = length == header.length;
        this.beganNanos = header.beganNanos;
        this.contexts = contexts;
        this.cost = cost;
        this.verdict = verdict;
        this.buffer = buffer;
        this.owner = owner;
        this.gate = owner.gate();
        this.replies = owner.replies();
    }

    /// How large a buffer a request needs while it is in flight.
    static int bufferBytes(int type, long length) {
        return switch (type) {
            case CMD_WRITE -> (int) length;
            case CMD_READ -> READ_AT + (int) length;
            case CMD_CACHE -> (int) Math.min(length, CACHE_STEP_BYTES);
            default -> SiteCommand.of(type) == null ? 0 : (SiteCommand.returnsData(type) ? READ_AT : 0) + (int) length;
        };
    }

    /// Returns the charge against the memory quota for `length` bytes of a request.
    static long cost(RequestHeader header, long length) {
        int statusBytes =
                header.type == CMD_BLOCK_STATUS ? StatusReply.bytesMax((header.flags & CMD_FLAG_REQ_ONE) != 0) : 0;
        return (long) Budgets.REQUEST_OVERHEAD + bufferBytes(header.type, length) + statusBytes;
    }

    /// The payload's buffer, into which the socket is read.
    ByteBuf payload() {
        ByteBuf bytes = buffer;
        if (bytes == null) {
            throw new IllegalStateException("this request has no payload");
        }
        return bytes;
    }

    boolean needsPayload() {
        return payload().writerIndex() < length;
    }

    /// Omits the first bytes of a write, which an earlier attempt has consumed.
    void skip(int bytes, boolean areWritten) {
        isIncomplete = !areWritten;
        at += bytes;
        payload().skipBytes(bytes);
    }

    /// Replaces the buffer of a read, which a call may still fill.
    void leaveTo(LateCall call) {
        ByteBuf old = payload();
        buffer = old.alloc().directBuffer(old.capacity(), old.capacity());
        call.keep(old);
    }

    @Override
    public void run() {
        try {
            executeCatching();
        } finally {
            owner.completed(this);
        }
    }

    /// Executes the request and records its outcome, without notifying the owner.
    void executeCatching() {
        if (isExecuted) {
            return;
        }
        isExecuted = true;
        try {
            if (verdict == null) {
                execute();
                error = 0;
            } else {
                execute(verdict);
            }
        } catch (BlockException | RuntimeException | Error e) {
            fail(e);
        }
    }

    /// Starts a write without flags as a record, unless the device declines it. [#executeCatching] must follow.
    void startNow(ByteBuffer data) {
        record = new WriteRecord();
        try {
            started = isIncomplete ? null : gate.startWriteNow(record, at, data);
        } catch (RuntimeException | Error e) {
            started = () -> {
                throw e;
            };
            record.block();
        }
        if (started == null) {
            record.block();
        }
    }

    /// Returns the record of a write after [#startNow].
    WriteRecord record() {
        return Objects.requireNonNull(record);
    }

    private void write() throws BlockException {
        if (started == null) {
            gate.write(at, payload().nioBuffer(), fuaOnly());
            return;
        }
        if (!record().isComplete()) {
            record().leave();
        }
        started.await();
    }

    /// Executes a write and records its outcome, or returns false if the disk cannot cache it. A write with FUA
    /// succeeds only in [#flushTogether].
    boolean writeCached() {
        try {
            if (isIncomplete || !WriteBatch.writeCached(gate, at, payload().nioBuffer())) {
                return false;
            }
            awaitsFlush = isFua();
            if (!awaitsFlush) {
                error = 0;
            }
        } catch (BlockException | RuntimeException | Error e) {
            fail(e);
        }
        return true;
    }

    /// Flushes once for several requests of one connection, and fails them all if that fails.
    static void flushTogether(List<Request> requests) {
        try {
            requests.getFirst().gate.flush();
            for (Request request : requests) {
                if (request.awaitsFlush) {
                    request.error = 0;
                }
            }
        } catch (BlockException | RuntimeException | Error e) {
            requests.forEach(request -> request.fail(e));
        }
    }

    boolean isFua() {
        return (flags & CMD_FLAG_FUA) != 0;
    }

    /// Passes on the cause of a failure for the log. Called on the event loop.
    void reportFailure(Client client) {
        try {
            if (failure != null) {
                client.failed(type, failure);
            }
        } catch (OutOfMemoryError _) {
            // The other requests of the batch must still get their replies.
        }
    }

    /// Queues the reply and releases the buffer. Called on the event loop.
    void answer(Outbox outbox) {
        ByteBuf bytes = buffer;
        buffer = null;
        if (isLast) {
            outbox.tally.done(type, error != 0, offset + length - origin, beganNanos);
        }
        if (error != 0 && !owner.isGone() && !QuotaExceeded.isCauseOf(failure)) {
            outbox.tally.recordDiskError(type, error, message, offset, length);
        }
        boolean isReply = type == CMD_READ || type == CMD_BLOCK_STATUS || SiteCommand.returnsData(type);
        if (hasSucceeded() && isReply && bytes != null) {
            outbox.reply(bytes, cost);
        } else {
            if (bytes != null) {
                bytes.release();
            }
            if (isLast && error != 0) {
                outbox.error(cookie, origin, error, message, failedAt());
            } else if (isLast) {
                outbox.success(cookie, origin);
            }
            outbox.released(cost);
        }
        if (!isLast) {
            owner.pieceEnded(error, message, failedAt());
        }
    }

    /// Returns the offset at which the request failed.
    private long failedAt() {
        boolean hasRange = type != CMD_FLUSH && type != CMD_RESIZE && SiteCommand.of(type) == null;
        return hasRange && at < offset + length ? at : Replies.NOWHERE;
    }

    /// Whether the request has resized the export.
    boolean hasResized() {
        return type == CMD_RESIZE && hasSucceeded();
    }

    boolean hasSucceeded() {
        return error == 0;
    }

    /// Releases the buffer without an answer.
    void discard() {
        ByteBuf bytes = buffer;
        if (bytes != null) {
            buffer = null;
            bytes.release();
        }
    }

    private void execute(FaultSource.Verdict fault) throws BlockException {
        fault.delay().run();
        if (fault.reachesDevice()) {
            execute();
        }
        if (fault.reply() == FaultSource.Reply.ERROR) {
            at = Replies.NOWHERE;
            fail(fault.argument(), "injected fault");
        } else {
            error = 0;
        }
    }

    private void execute() throws BlockException {
        if (isIncomplete) {
            throw new BlockException(Kind.IO, describe() + ": a part of the write has failed");
        }
        switch (type) {
            case CMD_READ -> read(payload());
            case CMD_WRITE -> write();
            case CMD_FLUSH -> gate.flush();
            case CMD_TRIM -> trim();
            case CMD_CACHE -> {
                if (length > 0) {
                    cache(payload());
                }
            }
            case CMD_WRITE_ZEROES -> zero();
            case CMD_BLOCK_STATUS -> buffer = status();
            case CMD_RESIZE -> gate.resize(offset);
            default -> executeOnSite(Objects.requireNonNull(SiteCommand.of(type)));
        }
    }

    private void executeOnSite(SiteCommand command) throws BlockException {
        int start = SiteCommand.returnsData(type) ? READ_AT : 0;
        ByteBuffer bytes = length == 0 ? ByteBuffer.allocate(0) : payload().nioBuffer(start, (int) length);
        owner.site().execute(command, offset, bytes, fuaOnly());
        if (start > 0) {
            encodeRead(payload());
        }
    }

    /// Executes a read and records its outcome, or returns false if that would block.
    boolean readNow(InlineCalls calls) {
        try {
            if (!calls.readNow(offset, payload().nioBuffer(READ_AT, (int) length))) {
                return false;
            }
            encodeRead(payload());
            error = 0;
        } catch (LeadLost e) {
            throw e;
        } catch (BlockException | RuntimeException | Error e) {
            fail(e);
        }
        return true;
    }

    private void read(ByteBuf reply) throws BlockException {
        int done = 0;
        do {
            int step = (int) Math.min(Budgets.REQUEST_PIECE, length - done);
            gate.read(offset + done, reply.nioBuffer(READ_AT + done, step));
            done += step;
        } while (done < length);
        encodeRead(reply);
    }

    /// Prepends the header to the data of a read. Zero ranges are sent as holes if the client supports that.
    private void encodeRead(ByteBuf reply) throws BlockException {
        int bytes = (int) length;
        int start = READ_AT - replies.readHeaderBytes;
        reply.setIndex(start, start);
        if (type == CMD_READ && replies.chunked && (flags & CMD_FLAG_DF) == 0) {
            buffer = ZeroRuns.reply(replies, this, gate, owner.blockBytes(), reply);
        } else {
            replies.data(reply, NbdProtocol.REPLY_FLAG_DONE, cookie, origin, offset, bytes);
            reply.writerIndex(READ_AT + bytes);
        }
    }

    private void trim() throws BlockException {
        long end = offset + length;
        while (at < end) {
            requireOpen();
            long step = Math.min(ZERO_STEP_BYTES, end - at);
            gate.discard(at, step);
            at += step;
        }
        if (isFua()) {
            gate.flush();
        }
    }

    /// A fast zero either fails at its first step or runs to completion.
    private void zero() throws BlockException {
        long end = offset + length;
        Set<WriteFlag> zeroFlags = zeroFlags();
        while (at < end) {
            requireOpen();
            long step = Math.min(ZERO_STEP_BYTES, end - at);
            gate.zero(at, step, zeroFlags);
            at += step;
            zeroFlags = WriteFlag.without(zeroFlags, WriteFlag.FAST);
        }
    }

    private void cache(ByteBuf scrap) throws BlockException {
        long end = offset + Math.min(length, CACHE_BYTES_MAX);
        while (at < end) {
            requireOpen();
            int step = (int) Math.min(CACHE_STEP_BYTES, end - at);
            gate.read(at, scrap.nioBuffer(0, step));
            at += step;
        }
    }

    private ByteBuf status() throws BlockException {
        StatusReply reply = new StatusReply(replies, this, owner.blockBytes());
        return reply.make(contexts, (flags & CMD_FLAG_REQ_ONE) != 0);
    }

    /// Abandons the request if the client has disconnected.
    void requireOpen() throws BlockException {
        if (owner.isGone()) {
            throw new BlockException(Kind.GONE, "the client has disconnected");
        }
    }

    /// ENOTSUP is allowed only for fast zeroes.
    private int errno(Kind kind) {
        int errno = NbdErrors.errno(kind, type);
        boolean fast = (flags & CMD_FLAG_FAST_ZERO) != 0;
        return errno == NbdProtocol.ENOTSUP && !fast ? NbdProtocol.EINVAL : errno;
    }

    private Set<WriteFlag> fuaOnly() {
        return isFua() ? WriteFlag.DURABLE : WriteFlag.NONE;
    }

    private Set<WriteFlag> zeroFlags() {
        Set<WriteFlag> result = EnumSet.noneOf(WriteFlag.class);
        if (isFua()) {
            result.add(WriteFlag.FUA);
        }
        if ((flags & CMD_FLAG_NO_HOLE) == 0) {
            result.add(WriteFlag.MAY_UNMAP);
        }
        if ((flags & CMD_FLAG_FAST_ZERO) != 0) {
            result.add(WriteFlag.FAST);
        }
        return result;
    }

    private void fail(Throwable cause) {
        if (cause instanceof BlockException e) {
            fail(errno(e.kind()), e.getMessage());
            boolean isExpected = error == NbdProtocol.ENOTSUP || (e.kind() == Kind.GONE && owner.isGone());
            // The quorum reports the failure of its state file, which is not a fault of the image.
            failure = isExpected || SiteCommand.of(type) != null ? null : e;
            return;
        }
        failure = cause;
        at = Replies.NOWHERE;
        fail(NbdProtocol.EIO, "internal error");
        try {
            message = "internal error: " + cause;
        } catch (RuntimeException | Error _) {
            // The text needs memory too. The other requests of the batch must still get their outcomes.
        }
    }

    private void fail(int errno, String reason) {
        error = errno;
        message = reason;
    }

    private String describe() {
        return gate.description();
    }
}
