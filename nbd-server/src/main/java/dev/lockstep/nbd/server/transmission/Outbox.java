package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.PagePipe;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.nbd.server.transmission.LoopBuffers.Shared;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelOutboundBuffer;
import io.netty.channel.ChannelPromise;
import io.netty.channel.unix.UnixChannel;
import io.netty.handler.ssl.SslHandler;
import org.jspecify.annotations.Nullable;

/// The outgoing replies of one connection. Small replies are appended to a shared buffer and sent together at the
/// end of the tick; large ones are sent from their own buffers. Confined to the event loop.
final class Outbox {
    /// Up to this size, copying a reply is cheaper than adding a buffer to the gathering write.
    private static final int COPY_BYTES_MAX = 8 << 10;

    /// The number of unsent shared buffers at which decoding pauses. One is being sent and the next is ready; more
    /// would not fit into the core's cache.
    private static final int BACKLOG_MAX = 2;

    /// Notified when the kernel has accepted a reply whose memory was reserved.
    interface Releases {
        void hold(long cost);

        void released(long cost);
    }

    /// Counts the requests that are answered.
    final RequestCounters tally;

    private final Channel channel;
    private final LoopBuffers buffers;
    private final Releases releases;
    private final Replies replies;
    private final ChannelPromise noPromise;
    private @Nullable Shared small;
    private boolean unflushed;
    private int backlog;

    Outbox(Channel channel, LoopBuffers buffers, Replies replies, RequestStatistics statistics, Releases releases) {
        this.tally = new RequestCounters(statistics);
        this.channel = channel;
        this.buffers = buffers;
        this.replies = replies;
        this.releases = releases;
        this.noPromise = channel.voidPromise();
    }

    /// Returns the shared buffer, with space for `bytes` more. The caller appends a whole reply or nothing.
    Shared room(int bytes) {
        Shared current = small;
        if (current != null && current.bytes.writableBytes() < bytes) {
            flush();
            current = null;
        }
        if (current == null) {
            current = buffers.takeReplies();
            small = current;
        }
        return current;
    }

    /// Moves the unsent replies out of the buffer that a call may still read into.
    void leaveTo(LateCall call) {
        Shared old = small;
        if (old != null) {
            small = null;
            call.keep(old.bytes);
            room(0).bytes.writeBytes(old.bytes);
        }
    }

    void success(long cookie, long origin) {
        replies.success(room(NbdProtocol.EXTENDED_REPLY_BYTES).bytes, cookie, origin);
    }

    /// Replies to a zero-length read.
    void nothing(long cookie, long origin) {
        replies.nothing(room(NbdProtocol.EXTENDED_REPLY_BYTES).bytes, cookie, origin);
    }

    /// Replies with an error.
    ///
    /// @param at the offset of the failure, before which everything succeeded, or [Replies#NOWHERE]
    void error(long cookie, long origin, int error, String message, long at) {
        ByteBuf out = room(replies.errorBytesMax).bytes;
        replies.error(out, cookie, origin, error, message, at);
    }

    /// Sends a whole reply and releases its buffer. Its memory quota is released once the kernel has accepted it.
    void reply(ByteBuf reply, long cost) {
        if (reply.readableBytes() <= COPY_BYTES_MAX) {
            room(reply.readableBytes()).bytes.writeBytes(reply);
            reply.release();
            releases.released(cost);
        } else {
            unflushed = true;
            channel.write(reply).addListener(_ -> releases.released(cost));
        }
    }

    /// Releases the reservation of a request whose reply was copied to the shared buffer.
    void released(long cost) {
        releases.released(cost);
    }

    /// Writes all queued replies to the socket. What the kernel does not accept immediately counts against the
    /// memory quota.
    void flush() {
        Shared sent = small;
        if (sent == null) {
            if (unflushed) {
                unflushed = false;
                channel.flush();
            }
            return;
        }
        small = null;
        unflushed = false;
        int cost = sent.bytes.readableBytes();
        if (cost > 0) {
            channel.write(sent.bytes.retain(), noPromise);
            channel.flush();
        }
        if (sent.bytes.refCnt() == 1) {
            buffers.recycle(sent);
            if (isAllTaken()) {
                return;
            }
        } else {
            sent.bytes.release();
        }
        awaitKernel(cost);
    }

    /// Returns whether pages can be spliced to and from the socket: it is a native socket without TLS.
    boolean isPlain() {
        return channel instanceof UnixChannel && channel.pipeline().get(SslHandler.class) == null;
    }

    /// Sends a reply from a pipe, after all earlier replies.
    void spliced(PagePipe pipe) {
        flush();
        int cost = pipe.held();
        channel.writeAndFlush(new ZeroCopyReply(pipe, socket(), buffers), noPromise);
        if (!isAllTaken()) {
            awaitKernel(cost);
        }
    }

    /// The socket's descriptor, if the connection has no TLS; -1 once it is closed.
    int socket() {
        return channel.isOpen() ? ((UnixChannel) channel).fd().intValue() : -1;
    }

    private void awaitKernel(int cost) {
        releases.hold(cost);
        backlog++;
        // Writes complete in order, so this one completes after the preceding bytes.
        channel.writeAndFlush(Unpooled.EMPTY_BUFFER).addListener(_ -> {
            backlog--;
            releases.released(cost);
        });
    }

    /// Returns whether the kernel has accepted all replies. With TLS, the release of the plaintext buffer does not
    /// imply that.
    private boolean isAllTaken() {
        ChannelOutboundBuffer waiting = channel.unsafe().outboundBuffer();
        return waiting == null || waiting.isEmpty();
    }

    /// Returns whether the client reads replies more slowly than it sends requests.
    boolean isBackedUp() {
        return backlog >= BACKLOG_MAX;
    }

    /// Runs an action when the kernel has accepted all replies, or the connection is lost.
    void whenSent(Runnable action) {
        flush();
        channel.writeAndFlush(Unpooled.EMPTY_BUFFER).addListener(_ -> action.run());
    }

    /// Drops the unsent replies.
    void discard() {
        Shared unsent = small;
        if (unsent != null) {
            small = null;
            buffers.recycle(unsent);
        }
    }
}
