package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.NbdProtocol;
import io.netty.channel.EventLoop;
import io.netty.channel.SingleThreadEventLoop;
import java.util.ArrayDeque;
import java.util.Iterator;
import java.util.Objects;
import java.util.Queue;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// The short reads of one connection whose pages the kernel is loading. Confined to the connection's event loop.
///
/// A fast-path read that misses the page cache starts the drive's request. A loop that polls its sockets repeats such
/// a read in each tick, which needs no thread switch and waits for nothing. A late read gets a virtual thread.
final class LoadingReads {
    private static final int READ_BYTES_MAX = 32 << 10;
    private static final int TICK_BYTES_MAX = 256 << 10;

    /// How long a read is repeated. It covers the latency of a solid-state drive.
    private static final long POLL_NANOS = 300_000;

    /// The extra time for each earlier read that is still loading, up to [#TICK_MISSES_MAX] of them.
    private static final long QUEUED_NANOS = 50_000;

    /// Reads complete roughly in order, so a tick ends at this many that are still loading.
    private static final int TICK_MISSES_MAX = 16;

    /// A drive counts as slow when its late reads outnumber the others by this much.
    private static final int LATE_MAX = 32;

    /// Of a slow drive's reads, one in this many is repeated.
    private static final int PROBE_INTERVAL = 64;

    private record Read(Request request, long deadlineNanos) {}

    private final EventLoop loop;
    private final LoopBuffers buffers = LoopBuffers.current();
    private final Consumer<Request> completed;
    private final Queue<Read> reads = new ArrayDeque<>();
    private final InlineCalls calls;
    private final Runnable nextPoll;
    private @Nullable Read polled;
    private int late;
    private int skipped;

    /// @param completed queues a request for its reply
    LoadingReads(EventLoop loop, Gate gate, Consumer<Request> completed) {
        this.loop = loop;
        this.completed = completed;
        calls = new InlineCalls(loop, gate, this::takeOver);
        nextPoll = () -> calls.defer(this::poll);
    }

    /// Takes over a request that the fast path has just declined, or returns false if it needs a thread.
    boolean offer(Request request) {
        if (request.type != NbdProtocol.CMD_READ
                || !PageCache.pollMiss()
                || !buffers.polls
                || request.verdict != null
                || request.length > READ_BYTES_MAX
                || (late == LATE_MAX && ++skipped % PROBE_INTERVAL != 0)) {
            return false;
        }
        if (reads.isEmpty()) {
            loop.execute(nextPoll);
        }
        long nanos = POLL_NANOS + Math.min(reads.size(), TICK_MISSES_MAX) * QUEUED_NANOS;
        return reads.add(new Read(request, System.nanoTime() + nanos));
    }

    private void takeOver(LateCall call) {
        Objects.requireNonNull(polled).request.leaveTo(call);
        reads.forEach(read -> Thread.startVirtualThread(read.request));
        reads.clear();
    }

    private void poll() {
        long now = System.nanoTime();
        long bytes = 0;
        int misses = 0;
        Iterator<Read> each = reads.iterator();
        while (each.hasNext() && misses < TICK_MISSES_MAX && bytes < TICK_BYTES_MAX) {
            Read read = each.next();
            polled = read;
            if (read.request.readNow(calls)) {
                each.remove();
                late = Math.max(0, late - 1);
                bytes += read.request.length;
                completed.accept(read.request);
            } else if (PageCache.pollMiss() && now - read.deadlineNanos < 0) {
                misses++;
            } else {
                each.remove();
                late = Math.min(LATE_MAX, late + 1);
                Thread.startVirtualThread(read.request);
            }
        }
        if (!reads.isEmpty()) {
            // A task that is queued now would run before the loop has polled its sockets.
            ((SingleThreadEventLoop) loop).executeAfterEventLoopIteration(() -> loop.execute(nextPoll));
        } else if (bytes > 0) {
            // The loop then polls for the client's next request.
            buffers.countRequest();
        }
    }
}
