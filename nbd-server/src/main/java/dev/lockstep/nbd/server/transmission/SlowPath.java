package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.graph.Gate;
import io.netty.channel.Channel;
import io.netty.channel.ChannelHandler;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Runs the requests of one connection that may block, and sends their replies.
///
/// All methods run on the connection's event loop, except [#completed].
final class SlowPath {
    private final Channel channel;
    private final ChannelHandler handler;
    private final Outbox outbox;
    private final Allowance allowance;
    private final RequestRules rules;
    private final Closing closing;
    private final LoadingReads loading;
    private final CompletedRequests finished = new CompletedRequests();
    private final Runnable drain = this::drain;

    final Dispatcher dispatcher;

    /// The write whose inline attempt hangs, unless it has been discarded.
    private @Nullable Request repeated;

    /// @param handler the handler before which a faulty reply is altered
    SlowPath(
            Channel channel,
            ChannelHandler handler,
            Gate gate,
            Outbox outbox,
            Allowance allowance,
            RequestRules rules,
            Closing closing) {
        this.channel = channel;
        this.loading = new LoadingReads(channel.eventLoop(), gate, this::completed);
        this.handler = handler;
        this.outbox = outbox;
        this.allowance = allowance;
        this.rules = rules;
        this.closing = closing;
        dispatcher = new Dispatcher(channel.eventLoop(), closing, this::answerAll);
    }

    /// Delays a write until its inline attempt has returned, which could otherwise undo a later write.
    void repeatAfter(LateCall call, Request write) {
        repeated = write;
        write.payload().writerIndex(call.pipedBytes);
        closing.requestStarted();
        call.afterwards(() -> {
            boolean isWanted = repeated != null;
            repeated = null;
            if (isWanted) {
                call.restorePayload(write);
            }
            closing.requestCompleted();
            if (isWanted && !write.needsPayload()) {
                dispatcher.start(write);
            }
            closing.advance();
        });
    }

    void start(Request request) {
        closing.requestStarted();
        outbox.tally.addPending(request.type, 1);
        if (!request.equals(repeated) && !loading.offer(request)) {
            dispatcher.start(request);
        }
    }

    /// Queues a request for its reply. Called on the request's thread.
    void completed(Request request) {
        if (finished.push(request)) {
            channel.eventLoop().execute(drain);
        }
    }

    /// Releases the buffer and the cost of a request that gets no reply.
    void discard(Request request) {
        if (request.equals(repeated)) {
            repeated = null;
        }
        request.discard();
        allowance.release(request.cost);
    }

    private void drain() {
        Request request = finished.takeAll();
        while (request != null) {
            Request following = request.next;
            request.next = null;
            answer(request);
            request = following;
        }
        outbox.flush();
        closing.advance();
    }

    private void answerAll(List<Request> requests) {
        requests.forEach(this::answer);
        drain();
    }

    private void answer(Request request) {
        outbox.tally.addPending(request.type, -1);
        closing.requestCompleted();
        request.reportFailure(closing.connection);
        if (request.hasResized()) {
            rules.resized(request.offset);
        }
        if (closing.phase() == Phase.CLOSED) {
            discard(request);
        } else if (request.verdict == null) {
            request.answer(outbox);
        } else {
            replyWithFault(request, request.verdict);
        }
    }

    private void replyWithFault(Request request, FaultSource.Verdict fault) {
        switch (fault.reply()) {
            case DROPPED -> {
                discard(request);
                channel.close();
            }
            case TRUNCATED, CORRUPTED -> FaultyReply.send(channel.pipeline().context(handler), outbox, request, fault);
            case NORMAL, ERROR -> request.answer(outbox);
        }
    }
}
