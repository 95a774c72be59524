package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Zeroes;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.server.transmission.LoopBuffers.Shared;
import io.netty.buffer.ByteBuf;
import java.nio.ByteBuffer;

/// Zero-copy reads: answers the large reads of one connection by splicing pages of the page cache, while that is
/// faster for the client. Confined to the event loop.
///
/// It helps virtual machines, whose buffers are page-aligned. On some processors the kernel takes three times as
/// long to copy whole pages to a buffer that begins 16 bytes into a page, as a large `malloc` does
/// ([dev.lockstep.block.CopyBuffers#allocate]), and such a client is faster with copied replies. The server cannot
/// know the client's alignment, so it times both methods.
final class ZeroCopyReads {
    /// Below this size, copying is cheaper.
    private static final int BYTES_MIN = 64 << 10;

    /// The bytes of one timed lap, which takes a millisecond or two.
    private static final int LAP_BYTES = 4 << 20;

    /// The laps with the faster method before the other is tried again.
    private static final int LAPS = 64;

    /// The laps of a trial of the slower method. The first is not timed.
    private static final int TRIAL_LAPS = 2;

    private final InlineCalls calls;
    private final Replies replies;
    private final Outbox outbox;
    private final LoopBuffers loop;
    private final FairScheduler.Participant participant;

    private boolean isSplicing = true;

    /// The laps since the last change of method.
    private int laps;

    private int lapBytes;
    private long lapBeganNanos = System.nanoTime();

    /// The fastest recent lap of each method; 0 before the first.
    private long splicedNanos;

    private long copiedNanos;

    ZeroCopyReads(
            InlineCalls calls,
            Replies replies,
            Outbox outbox,
            LoopBuffers loop,
            FairScheduler.Participant participant) {
        this.calls = calls;
        this.replies = replies;
        this.outbox = outbox;
        this.loop = loop;
        this.participant = participant;
    }

    /// Answers a piece of the request. Its last page is read first, to check that the range is cached and whether
    /// it may be zeroes, which are better sent as a hole.
    ///
    /// @return the number of bytes read; 0 if the caller must copy the piece instead
    int read(RequestHeader header) throws BlockException {
        if (!isSplicing || header.length < BYTES_MIN) {
            return 0;
        }
        int length = (int) Math.min(header.length, loop.scheduler.spliceBytes(participant));
        boolean whole = !replies.chunked || header.wantsOneChunk();
        if ((whole && length < header.length) || !outbox.isPlain()) {
            return 0;
        }
        Shared page = loop.page;
        int probed = Math.min(length, LoopBuffers.PAGE_BYTES);
        ByteBuffer last = page.view(0, probed);
        if (!calls.readNow(header.offset + length - probed, last) || Zeroes.fill(last.flip())) {
            return 0;
        }
        PagePipe pipe = loop.takePipe();
        if (pipe == null) {
            return 0;
        }
        int flags = length == header.length ? NbdProtocol.REPLY_FLAG_DONE : 0;
        ByteBuf out = page.bytes.clear();
        replies.data(out, flags, header.cookie, header.origin, header.offset, length);
        if (pipe.put(page.view(0, out.readableBytes())) < out.readableBytes()
                || !calls.spliceReadNow(header.offset, length, pipe)) {
            loop.recycle(pipe);
            // A device that cannot splice now should not be read twice, especially with direct I/O.
            isSplicing = false;
            laps = 0;
            return 0;
        }
        outbox.spliced(pipe);
        count(length);
        return length;
    }

    /// Records that a piece was copied.
    void copied(int length) {
        if (!isSplicing && length >= BYTES_MIN) {
            count(length);
        }
    }

    /// Counts the bytes of the current lap, and chooses the method for the next.
    private void count(int length) {
        lapBytes += length;
        if (lapBytes < LAP_BYTES) {
            return;
        }
        long now = System.nanoTime();
        if (++laps == 1) {
            // The client was still receiving replies of the other method.
        } else if (isSplicing) {
            splicedNanos = fastest(splicedNanos, now - lapBeganNanos);
        } else {
            copiedNanos = fastest(copiedNanos, now - lapBeganNanos);
        }
        boolean isFaster = isSplicing ? splicedNanos <= copiedNanos : copiedNanos <= splicedNanos;
        if (laps >= (isFaster ? LAPS : TRIAL_LAPS)) {
            isSplicing = !isSplicing;
            laps = 0;
        }
        lapBytes = 0;
        lapBeganNanos = now;
    }

    /// Tracks the fastest lap, because slower ones waited for the client or for a CPU. Old values decay.
    private static long fastest(long before, long lap) {
        return before == 0 ? lap : Math.min(before + before / 8, lap);
    }
}
