package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pending;
import dev.lockstep.block.WriteRecord;
import dev.lockstep.block.WriteRecord.Progress;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.SiteCommand;
import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;

/// One request on one connection, from being queued until it is settled.
///
/// A request is settled once, by its reply or by the end of the connection. The waiter is woken when the request is
/// settled and neither the reader nor the writer holds its buffer.
final class ClientRequest implements Pending, WriteRecord.Reply {
    /// A pseudo-command that sends no bytes, and succeeds if the connection works.
    static final int NOTHING = -1;

    /// The bits of [#state]: which threads hold the buffer, and the request's progress.
    static final int HELD_BY_WRITER = 1;

    static final int HELD_BY_READER = 2;
    private static final int HELD = HELD_BY_WRITER | HELD_BY_READER;
    private static final int SENT = 4;
    private static final int SETTLED = 8;
    private static final int DONE = 16;

    /// The maximum multiplier of the deadline, reached at 64 TiB.
    private static final int DEADLINES_MAX = 64 << 10;

    /// The result of a request.
    ///
    /// @param kind null for success
    /// @param lost whether the connection ended before the server replied
    private record Outcome(
            @Nullable Kind kind, String reason, @Nullable Throwable cause, boolean lost) {
        static final Outcome SUCCESS = new Outcome(null, "", null, false);
    }

    final int command;
    final int flags;
    final long offset;
    final long length;

    /// The bytes to send, or the buffer to read into. For a read or a write it has `length` bytes.
    final @Nullable ByteBuffer payload;

    private final NbdConnection connection;
    private final AtomicInteger state = new AtomicInteger();
    private final AtomicReference<@Nullable Outcome> outcome = new AtomicReference<>();
    private volatile @Nullable Thread waiter;

    /// Whether the waiter may read replies. It is written before `waiter`.
    private volatile boolean waiterReads;

    /// The thread in [#readConnection]. Unlike the waiter, it leaves when any reply has arrived.
    private volatile @Nullable Thread reader;

    /// Set before the request is published in its slot.
    long cookie;

    /// The parts of a read that have arrived. Only the reader accesses this until the request is settled.
    @Nullable
    Coverage coverage;

    @Nullable
    String errorMessage;

    int errno;

    /// The extents received, by metadata context ID.
    final Map<Integer, List<StatusExtent>> statuses = new HashMap<>(2);

    /// The number of metadata contexts that the reply must cover.
    int contextsAsked;

    ClientRequest(
            NbdConnection connection, int command, int flags, long offset, long length, @Nullable ByteBuffer payload) {
        this.connection = connection;
        this.command = command;
        this.flags = flags;
        this.offset = offset;
        this.length = length;
        this.payload = payload;
    }

    /// Whether a command writes its payload, to the disk or to a quorum's state file.
    static boolean isWrite(int command) {
        return command == NbdProtocol.CMD_WRITE || SiteCommand.hasPayload(command);
    }

    /// Whether its reply fills its buffer.
    boolean receivesData() {
        return command == NbdProtocol.CMD_READ || SiteCommand.returnsData(command);
    }

    /// Whether its reply has data or extents.
    boolean hasReplyPayload() {
        return receivesData() || command == NbdProtocol.CMD_BLOCK_STATUS;
    }

    /// Whether its payload is sent.
    boolean sendsPayload() {
        return isWrite(command) || command == NOTHING || (flags & NbdProtocol.CMD_FLAG_PAYLOAD_LEN) != 0;
    }

    /// Returns at least the size of the header and the data that are sent.
    long sentBytes() {
        return NbdProtocol.EXTENDED_REQUEST_BYTES + (isWrite(command) ? length : 0);
    }

    /// Returns the length field of the header: the payload's length if the payload carries the range's length,
    /// otherwise the range's.
    long lengthOnTheWire() {
        boolean carried = !isWrite(command) && (flags & NbdProtocol.CMD_FLAG_PAYLOAD_LEN) != 0;
        return carried && payload != null ? payload.remaining() : length;
    }

    /// Returns the multiplier of the deadline: one for each GiB of the range, because a server may have to process
    /// all of it.
    int deadlines() {
        return Math.clamp(length >>> 30, 1, DEADLINES_MAX);
    }

    /// Whether a reply follows.
    boolean expectsReply() {
        return command != NOTHING && command != NbdProtocol.CMD_DISC;
    }

    /// Marks the request as sent, and retains its buffer until [#release].
    ///
    /// @return false if it has already completed and must not be sent
    boolean holdForWriter() {
        return hold(HELD_BY_WRITER | SENT);
    }

    /// Retains the request's buffer until [#release].
    ///
    /// @return false if it has already completed and its buffer must not be accessed
    boolean holdForReader() {
        return hold(HELD_BY_READER);
    }

    private boolean hold(int bits) {
        int before = state.getAndUpdate(bitsNow -> (bitsNow & SETTLED) != 0 ? bitsNow : bitsNow | bits);
        return (before & SETTLED) == 0;
    }

    void release(int holder) {
        wakeIfFree(state.updateAndGet(bits -> bits & ~holder));
    }

    boolean wasSent() {
        return (state.get() & SENT) != 0;
    }

    void succeed() {
        settle(Outcome.SUCCESS);
    }

    void fail(Kind kind, String reason, @Nullable Throwable cause) {
        settle(new Outcome(kind, reason, cause, false));
    }

    /// Fails the request because the connection has ended.
    void lose(Kind kind, String reason, @Nullable Throwable cause) {
        settle(new Outcome(kind, reason, cause, true));
    }

    /// Whether the request failed because the connection ended. If it was sent, the server may or may not have
    /// executed it.
    boolean isLost() {
        Outcome how = outcome.get();
        return how != null && how.lost();
    }

    /// Returns whether the request may be sent again on another connection; see [Replay].
    boolean isSafeToRepeat() {
        return isLost() && (!changesData() || !wasSent() || connection.wasEndedByServer());
    }

    private boolean changesData() {
        return command == NbdProtocol.CMD_WRITE
                || command == NbdProtocol.CMD_WRITE_ZEROES
                || command == NbdProtocol.CMD_TRIM;
    }

    private void settle(Outcome how) {
        if (outcome.compareAndSet(null, how)) {
            wakeIfFree(state.updateAndGet(bits -> bits | SETTLED));
        }
    }

    /// Wakes the waiter once, when the request is settled and its last holder has released it.
    private void wakeIfFree(int bits) {
        if ((bits & SETTLED) == 0 || (bits & HELD) != 0) {
            return;
        }
        if ((state.getAndUpdate(now -> now | DONE) & DONE) == 0) {
            connection.retire(this);
            LockSupport.unpark(waiter);
            Thread parked = reader;
            if (!Thread.currentThread().equals(parked)) {
                LockSupport.unpark(parked);
            }
        }
    }

    /// Returns the extents of one context from the reply to a status request.
    List<StatusExtent> statusesOf(String context) {
        Integer id = connection.export().contextId(context);
        return id == null ? List.of() : statuses.getOrDefault(id, List.of());
    }

    boolean isSettled() {
        return (state.get() & SETTLED) != 0;
    }

    /// Returns whether a thread is waiting for the reply.
    boolean isAwaited() {
        return waiter != null && !isSettled();
    }

    /// Returns whether the waiting thread may read the reply itself.
    boolean isReadByWaiter() {
        return waiter != null && waiterReads && expectsReply() && !isSettled();
    }

    /// Wakes the waiting thread if it may read replies. That is never the caller, which has just stopped reading.
    boolean wakeToRead() {
        Thread thread = isReadByWaiter() ? waiter : reader;
        boolean reads = thread != null && !thread.equals(Thread.currentThread()) && !isSettled();
        if (reads) {
            LockSupport.unpark(thread);
        }
        return reads;
    }

    @Override
    public Progress progress() {
        if (!isDone()) {
            return Progress.WAITING;
        }
        return Outcome.SUCCESS.equals(outcome.get()) ? Progress.COMPLETE : Progress.BLOCKED;
    }

    @Override
    public Object connection() {
        return connection;
    }

    @Override
    public void readConnection() {
        reader = Thread.currentThread();
        while (!isDone() && !connection.replies().readArrived(this)) {
            LockSupport.park(this);
            // An embedding program may interrupt all threads, and an interrupted thread does not park.
            boolean _ = Thread.interrupted();
        }
        reader = null;
    }

    @Override
    public void pollConnection() {
        connection.replies().poll();
    }

    private boolean isDone() {
        return (state.get() & DONE) != 0;
    }

    @Override
    public void await() throws BlockException {
        if (!isDone()) {
            park(connection.replies().mayCallerRead());
        }
        Outcome how = outcome.get();
        if (how != null && how.kind() != null) {
            throw new BlockException(
                    how.kind(), "%s: %s: %s".formatted(connection.description(), this, how.reason()), how.cause());
        }
    }

    /// An interrupt does not end the wait, because the buffer is still in use. The interrupt stays pending.
    private void park(boolean reads) {
        waiterReads = reads;
        waiter = Thread.currentThread();
        boolean interrupted = false;
        while (!isDone()) {
            if (!connection.replies().readFor(this)) {
                LockSupport.park(this);
                interrupted |= Thread.interrupted();
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    @Override
    public String toString() {
        SiteCommand ofSite = SiteCommand.of(command);
        if (ofSite != null) {
            return "quorum state: " + ofSite.name().toLowerCase(Locale.ROOT).replace('_', '-');
        }
        String name = switch (command) {
            case NbdProtocol.CMD_READ -> "read";
            case NbdProtocol.CMD_WRITE -> "write";
            case NbdProtocol.CMD_FLUSH -> "flush";
            case NbdProtocol.CMD_TRIM -> "discard";
            case NbdProtocol.CMD_CACHE -> "cache";
            case NbdProtocol.CMD_WRITE_ZEROES -> "zero";
            case NbdProtocol.CMD_BLOCK_STATUS -> "extents";
            default -> "command " + command;
        };
        return length == 0 ? name : "%s of %d bytes at 0x%x".formatted(name, length, offset);
    }
}
