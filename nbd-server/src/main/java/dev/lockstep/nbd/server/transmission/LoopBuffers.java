package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.PagePipe;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.util.concurrent.FastThreadLocal;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import org.jspecify.annotations.Nullable;

/// The buffers and the scheduler that all connections of one event loop share. Only one connection runs at a time.
/// Confined to the loop's thread.
public final class LoopBuffers {
    /// What one read takes from a socket: 32 writes of 4 KiB, or two of 64 KiB, with their headers.
    /// Half of it holds the most that is kept while a write lacks bytes: less than the smallest
    /// piece of one, and a page (see [InlineIo]).
    ///
    /// It and [#REPLY_BYTES] are no more because the bytes pass a core's cache three times: in the
    /// page cache, here, and in the socket's queue. With 256 KiB, of which some are in use at once,
    /// that was more than 1 MiB, and cost a quarter more processor time at 64 KiB a request.
    static final int INPUT_BYTES = 144 << 10;

    /// What is read when a large payload is expected next: a few headers, so that the payload
    /// itself goes to its own buffer and is not copied.
    static final int HEADER_INPUT_BYTES = 1 << 10;

    /// What replies may take before they leave: 32 reads of 4 KiB, or two of 64 KiB, and a page for
    /// their headers.
    public static final int REPLY_BYTES = (128 << 10) + 4096;

    static final int PAGE_BYTES = 4 << 10;

    /// Spare reply buffers kept: one is enough while clients read their replies at once, a few are
    /// in the kernel's queue otherwise.
    private static final int SPARES_MAX = 4;

    /// Buffers begin so far into a page. With the header of a reply in between, what is read from a
    /// file would begin a few bytes into it, where copying is slow ([CopyBuffers#allocate]).
    static final int INTO_PAGE_BYTES = 64;

    /// Pipes in use at once. Each takes two descriptors, and a part of what a user's pipes may
    /// hold; a client that reads slowly keeps two, and the others go on with copies.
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

    final Turns turns = new Turns();
    final Shared input = new Shared(INPUT_BYTES);
    final Shared page = new Shared(PAGE_BYTES);
    final Shared headerInput = new Shared(HEADER_INPUT_BYTES);
    private final ArrayDeque<Shared> spares = new ArrayDeque<>(SPARES_MAX);

    private final ArrayDeque<PagePipe> sparePipes = new ArrayDeque<>(PIPES_MAX);

    /// The number of pipes, in use and spare.
    private int pipes;

    /// Pieces done inline since the loop last asked.
    private int requests;

    private LoopBuffers() {}

    /// Returns the buffers of the calling thread's event loop.
    static LoopBuffers current() {
        return CURRENT.get();
    }

    /// A request, or a piece of one, was done on this loop.
    void countRequest() {
        requests++;
    }

    /// Returns the request count and resets it.
    int takeRequests() {
        int taken = requests;
        requests = 0;
        return taken;
    }

    Shared takeReplies() {
        @Nullable Shared spare = spares.poll();
        return spare != null ? spare : new Shared(REPLY_BYTES);
    }

    /// Takes back a buffer that is no longer referenced.
    void giveBack(Shared replies) {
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
    void giveBack(PagePipe pipe) {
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

    /// A direct buffer with a second view of the same memory, so that device calls need no new one.
    static final class Shared {
        final ByteBuf bytes;
        private final ByteBuffer view;

        private Shared(int capacity) {
            ByteBuffer pages = CopyBuffers.allocate(INTO_PAGE_BYTES + capacity);
            bytes = Unpooled.wrappedBuffer(pages.slice(INTO_PAGE_BYTES, capacity))
                    .clear();
            view = bytes.nioBuffer(0, capacity);
        }

        /// The given bytes. The buffer is valid until the next call.
        ByteBuffer view(int index, int length) {
            return view.limit(index + length).position(index);
        }
    }
}
