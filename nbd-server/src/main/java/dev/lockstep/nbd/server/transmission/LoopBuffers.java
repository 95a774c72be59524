package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.graph.Gate;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.util.concurrent.FastThreadLocal;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The buffers and the scheduler that all connections of one event loop share. Only one connection runs at a time.
/// Confined to the loop's thread.
public final class LoopBuffers {
    /// The size of one socket read: 32 writes of 4 KiB, or two of 64 KiB, with their headers. Half of it holds the
    /// most that is carried over for an incomplete write, which is less than the minimum piece plus a page (see
    /// [InlineIo]).
    ///
    /// This size and [#REPLY_BYTES] are kept small because the data passes through a core's cache three times: in
    /// the page cache, here, and in the socket's queue. With several 256 KiB buffers in use, the working set
    /// exceeds 1 MiB and 64 KiB requests cost 25 % more CPU time.
    static final int INPUT_BYTES = 144 << 10;

    /// The size of a read when a large payload is expected. It covers only a few headers, so that the payload is
    /// read into its own buffer without a copy.
    static final int HEADER_INPUT_BYTES = 1 << 10;

    /// The size of a batch of replies: 32 reads of 4 KiB, or two of 64 KiB, plus a page for their headers.
    public static final int REPLY_BYTES = (128 << 10) + 4096;

    static final int PAGE_BYTES = 4 << 10;

    /// The number of spare reply buffers. One suffices while clients read their replies promptly; otherwise a few
    /// are queued for the kernel.
    private static final int SPARES_MAX = 4;

    /// The offset of a buffer within its page. Without it, file data after a reply header would begin a few bytes
    /// into a page, where copying is slow ([CopyBuffers#allocate]).
    static final int INTO_PAGE_BYTES = 64;

    /// The maximum number of pipes in use. Each takes two descriptors and a part of the user's pipe memory quota. A
    /// slow client holds two; when none is left, data is copied instead.
    private static final int PIPES_MAX = 16;

    private static final FastThreadLocal<LoopBuffers> CURRENT = new FastThreadLocal<>() {
        @Override
        protected LoopBuffers initialValue() {
            return new LoopBuffers();
        }

        @Override
        protected void onRemoval(LoopBuffers buffers) {
            buffers.release();
        }
    };

    final FairScheduler scheduler = new FairScheduler();

    /// The ticks of [RecordedWrites]. A longer one has waited for a disk; preemption and a garbage collection are
    /// usually shorter. Each file has such a limit too, but the volumes of one slow drive would add up.
    final LoopStalls ticks = new LoopStalls(Duration.ofMillis(20));

    /// The yields between polls for a reply. A longer one has lost the core to a busy process for a whole time slice.
    final LoopStalls yields = new LoopStalls(Duration.ofMillis(1));

    /// The calls that hang.
    final Map<Gate, LateCall> lateCalls = new HashMap<>();

    Shared input = new Shared(INPUT_BYTES);
    Shared page = new Shared(PAGE_BYTES);
    Shared headerInput = new Shared(HEADER_INPUT_BYTES);
    private final ArrayDeque<Shared> spares = new ArrayDeque<>(SPARES_MAX);

    private final ArrayDeque<PagePipe> sparePipes = new ArrayDeque<>(PIPES_MAX);

    /// The number of pipes, in use and spare.
    private int pipes;

    /// The number of pieces completed inline since the loop last read this counter.
    private int requests;
    private int passedOn;

    /// Whether the loop trades CPU time for latency, as one with [LoopPacing] does.
    boolean polls;

    private LoopBuffers() {}

    /// Returns the buffers of the calling thread's event loop.
    static LoopBuffers current() {
        return CURRENT.get();
    }

    /// Records that a request, or a piece of one, was completed on this loop.
    void countRequest() {
        requests++;
    }

    /// Records that requests were passed to other threads as one batch.
    void countPassedOn(int count) {
        passedOn += count;
    }

    /// Returns the count of [#countPassedOn] and resets it.
    int takePassedOn() {
        int taken = passedOn;
        passedOn = 0;
        return taken;
    }

    /// Returns the request count and resets it.
    int takeRequests() {
        int taken = requests;
        requests = 0;
        return taken;
    }

    /// Replaces the buffers that a call may use.
    void leaveTo(LateCall call) {
        List.of(input, page, headerInput).forEach(it -> call.keep(it.bytes));
        input = new Shared(INPUT_BYTES);
        page = new Shared(PAGE_BYTES);
        headerInput = new Shared(HEADER_INPUT_BYTES);
    }

    Shared takeReplies() {
        @Nullable Shared spare = spares.poll();
        return spare != null ? spare : new Shared(REPLY_BYTES);
    }

    /// Takes back a buffer that is no longer referenced.
    void recycle(Shared replies) {
        replies.bytes.clear();
        if (spares.size() < SPARES_MAX) {
            spares.push(replies);
        } else {
            replies.bytes.release();
        }
    }

    /// An empty pipe, or none if too many are in use.
    @Nullable
    PagePipe takePipe() {
        PagePipe spare = sparePipes.poll();
        if (spare == null && pipes < PIPES_MAX) {
            pipes++; // counted even if creation fails, so that it is not retried for every request
            spare = PagePipe.open();
        }
        return spare;
    }

    /// Takes back a pipe that is no longer in use.
    void recycle(PagePipe pipe) {
        if (pipe.held() == 0) {
            sparePipes.push(pipe);
        } else {
            pipe.close();
            pipes--;
        }
    }

    private void release() {
        sparePipes.forEach(PagePipe::close);
        input.bytes.release();
        headerInput.bytes.release();
        page.bytes.release();
        spares.forEach(spare -> spare.bytes.release());
    }

    /// A direct buffer with a reusable second view, so that device calls need not allocate one.
    static final class Shared {
        final ByteBuf bytes;
        private final ByteBuffer view;

        private Shared(int capacity) {
            ByteBuffer pages = CopyBuffers.allocate(INTO_PAGE_BYTES + capacity);
            bytes = Unpooled.wrappedBuffer(pages.slice(INTO_PAGE_BYTES, capacity))
                    .clear();
            view = bytes.nioBuffer(0, capacity);
        }

        /// Returns a view of the given bytes, valid until the next call.
        ByteBuffer view(int index, int length) {
            return view.limit(index + length).position(index);
        }
    }
}
