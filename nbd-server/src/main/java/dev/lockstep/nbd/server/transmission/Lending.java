package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.server.transmission.LoopBuffers.Shared;
import io.netty.buffer.ByteBuf;
import java.nio.ByteBuffer;

/// Answers the large reads of one connection with pages of the page cache, which nobody copies on
/// this side, as long as that is the faster way for the client. Confined to the event loop.
///
/// It is for virtual machines, whose buffers begin with a page. On some processors the kernel takes
/// three times as long to copy whole pages to a buffer that begins 16 bytes after one, as a plain
/// large allocation does ([dev.lockstep.block.CopyBuffers#allocate]); such a client is better off
/// with copies. Nobody says what it has, so both ways are timed.
final class Lending {
    /// For less, copying is cheaper.
    private static final int BYTES_MIN = 64 << 10;

    /// What is timed at once: a millisecond or two.
    private static final int LAP_BYTES = 4 << 20;

    /// Laps in the faster way before the other is tried again.
    private static final int LAPS = 64;

    /// Laps in the slower way: the first does not count.
    private static final int TRIAL_LAPS = 2;

    private final Gate gate;
    private final Replies replies;
    private final Outbox outbox;
    private final LoopBuffers loop;
    private final Turns.Player player;

    private boolean isLending = true;

    /// Since the last change, and the bytes of the one that is under way.
    private int laps;

    private int lapBytes;
    private long lapBeganNanos = System.nanoTime();

    /// The fastest laps of late; 0 before there was one.
    private long lentNanos;

    private long copiedNanos;

    Lending(Gate gate, Replies replies, Outbox outbox, LoopBuffers loop, Turns.Player player) {
        this.gate = gate;
        this.replies = replies;
        this.outbox = outbox;
        this.loop = loop;
        this.player = player;
    }

    /// Answers a piece of the request. Its last page is read first, which tells whether the range
    /// is cached, and whether it may be one of zeroes, which are better left out.
    ///
    /// @return how many bytes were read; 0 if that is for others to do
    int read(RequestHeader header) throws BlockException {
        if (!isLending || header.length < BYTES_MIN) {
            return 0;
        }
        int length = (int) Math.min(header.length, loop.turns.lentBytes(player));
        boolean whole = !replies.chunked || header.wantsOneChunk();
        if ((whole && length < header.length) || !outbox.isPlain()) {
            return 0;
        }
        Shared page = loop.page;
        int probed = Math.min(length, LoopBuffers.PAGE_BYTES);
        ByteBuffer last = page.view(0, probed);
        if (!gate.readNow(header.offset + length - probed, last) || ZeroRuns.isZero(last.flip())) {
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
                || !gate.lendNow(header.offset, length, pipe)) {
            loop.giveBack(pipe);
            // What lends nothing now is better not read twice, least of all past the page cache.
            isLending = false;
            laps = 0;
            return 0;
        }
        outbox.lent(pipe);
        count(length);
        return length;
    }

    /// Hears that a piece was copied.
    void copied(int length) {
        if (!isLending && length >= BYTES_MIN) {
            count(length);
        }
    }

    /// Counts what was answered in the way of this lap, and decides on that of the next.
    private void count(int length) {
        lapBytes += length;
        if (lapBytes < LAP_BYTES) {
            return;
        }
        long now = System.nanoTime();
        if (++laps == 1) {
            // The client still had to take what was answered in the other way.
        } else if (isLending) {
            lentNanos = fastest(lentNanos, now - lapBeganNanos);
        } else {
            copiedNanos = fastest(copiedNanos, now - lapBeganNanos);
        }
        boolean isFaster = isLending ? lentNanos <= copiedNanos : copiedNanos <= lentNanos;
        if (laps >= (isFaster ? LAPS : TRIAL_LAPS)) {
            isLending = !isLending;
            laps = 0;
        }
        lapBytes = 0;
        lapBeganNanos = now;
    }

    /// The fastest lap tells most, since others waited for the client or for a core; in time it is
    /// forgotten.
    private static long fastest(long before, long lap) {
        return before == 0 ? lap : Math.min(before + before / 8, lap);
    }
}
