package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.Budgets;
import dev.lockstep.nbd.ContextSelection.Selected;
import dev.lockstep.nbd.NbdProtocol;
import io.netty.buffer.ByteBuf;
import io.netty.channel.Channel;
import java.util.List;
import java.util.concurrent.RejectedExecutionException;
import org.jspecify.annotations.Nullable;

/// Decides how much of a connection's current request goes to the [SlowPath] now. Confined to the event loop.
///
/// A write, or a read whose reply may have several chunks, is executed in pieces, one after the other, if it is longer
/// than [Budgets#REQUEST_PIECE]. When the server's quota is used up, a connection that holds nothing continues with a
/// piece of [Budgets#CONNECTION_RESERVE], so that it does not depend on other clients or disks. Only a longer request
/// that cannot be split then waits for others, among the [OversizedRequests].
final class Admission {
    /// The result of [#admit] for a request that must wait.
    static final long WAIT = -1;

    /// A piece ends at a multiple of the largest minimum block size.
    private static final long ALIGNMENT_BYTES = 64 << 10;

    /// A piece of this length has space for all that a [PayloadPipe] holds.
    private static final int PIPED_PIECE_BYTES = 1 << 20;

    private final RequestHeader header;
    private final Allowance allowance;
    private final boolean isChunked;
    private final Channel channel;
    private final Outbox outbox;
    private final Runnable retry;
    private boolean isQueued;

    /// Whether the rest of the request waits for a piece that is on the slow path.
    boolean awaitsPiece;

    /// @param onRetry runs on the loop when a request that waits for other connections should try again
    Admission(
            RequestHeader header,
            Allowance allowance,
            boolean isChunked,
            Channel channel,
            Outbox outbox,
            Runnable onRetry) {
        this.header = header;
        this.allowance = allowance;
        this.isChunked = isChunked;
        this.channel = channel;
        this.outbox = outbox;
        this.retry = () -> {
            try {
                channel.eventLoop().execute(onRetry);
            } catch (RejectedExecutionException _) {
                // The loop has closed its connections.
            }
        };
    }

    /// Reserves the [#cost] of the request or of its next piece, and returns that length or [#WAIT].
    ///
    /// @param isWhole whether the request must not be split
    /// @param isPiped whether a pipe holds a part of the payload
    long admit(boolean isWhole, boolean isPiped) {
        boolean splits = !isWhole && canSplit();
        long length = splits ? pieceOf(Budgets.REQUEST_PIECE) : header.length;
        if (!allowance.admit(cost(length))) {
            if (!allowance.isIdle()) {
                return WAIT;
            }
            if (splits) {
                length = pieceOf(isPiped ? PIPED_PIECE_BYTES : Budgets.CONNECTION_RESERVE);
            }
            if (splits || Request.bufferBytes(header.type, length) <= Budgets.CONNECTION_RESERVE + Request.READ_AT) {
                allowance.hold(cost(length));
            } else {
                isQueued = true;
                if (!allowance.admitOversized(cost(length), retry)) {
                    return WAIT;
                }
            }
        }
        leaveQueue();
        return length;
    }

    /// Reserves the [#cost] of the request or of its next piece beyond the quota, and returns that length.
    long force() {
        long length = canSplit() ? pieceOf(Budgets.REQUEST_PIECE) : header.length;
        allowance.hold(cost(length));
        return length;
    }

    /// Creates the request for an admitted length, and leaves the remainder in the header. A failure releases the cost.
    Request create(long length, List<Selected> contexts, FaultSource.@Nullable Verdict verdict, Request.Owner owner) {
        int bytes = Request.bufferBytes(header.type, length);
        long cost = cost(length);
        ByteBuf buffer;
        try {
            buffer = bytes == 0 ? null : channel.alloc().directBuffer(bytes, bytes);
        } catch (OutOfMemoryError e) {
            allowance.release(cost);
            throw e; // ends this connection only
        }
        Request request = new Request(header, length, contexts, cost, verdict, buffer, owner);
        awaitsPiece = !request.isLast;
        if (awaitsPiece) {
            header.offset += length;
            header.length -= length;
        }
        return request;
    }

    /// Whether the request is a read that an ending connection continues now: one that has begun, or a short one.
    boolean isReplyOwed() {
        return header.type == NbdProtocol.CMD_READ
                && !awaitsPiece
                && !isQueued
                && (header.offset != header.origin || header.length <= Budgets.REQUEST_PIECE);
    }

    /// Returns the charge for `length` bytes of the request. TLS copies a reply, which matters for an oversized one.
    private long cost(long length) {
        long cost = Request.cost(header, length);
        boolean isCopied = header.type == NbdProtocol.CMD_READ && length > Budgets.REQUEST_PIECE;
        return isCopied && !outbox.isPlain() ? 2 * cost : cost;
    }

    /// Whether the request waits for other connections. It must then be passed to [#admit] again, or to [#leaveQueue].
    boolean isQueued() {
        return isQueued;
    }

    void leaveQueue() {
        if (isQueued) {
            isQueued = false;
            OversizedRequests.OF_PROCESS.leave(retry);
        }
    }

    private boolean canSplit() {
        return header.type == NbdProtocol.CMD_WRITE
                || (header.type == NbdProtocol.CMD_READ && isChunked && !header.wantsOneChunk());
    }

    private long pieceOf(int bytesMax) {
        return header.length <= bytesMax
                ? header.length
                : ((header.offset + bytesMax) & -ALIGNMENT_BYTES) - header.offset;
    }
}
