package dev.lockstep.nbd.server.transmission;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.nbd.ContextSelection.Selected;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.MetaContext.Status;
import dev.lockstep.nbd.NbdProtocol;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import java.util.List;

/// Builds the reply to one BLOCK_STATUS, with a chunk for each context. Adjacent extents with equal flags are
/// merged, and extents are multiples of the advertised minimum block size.
final class StatusReply {
    /// The maximum number of extents in all chunks of a reply: 32768, or 512 KiB, which is far below the protocol's
    /// limit. The client queries again from where they end.
    private static final int EXTENTS_MAX = 32 << 10;

    /// The maximum number of context queries for one chunk, each of which may return a partial result. The client
    /// requests the rest again.
    private static final int QUERIES_MAX = 64;

    private static final int EXTENDED_EXTENT_BYTES = 8 + 8;

    private final Replies replies;
    private final Request request;
    private final int blockBytes;
    private final ByteBuf out = Unpooled.buffer();
    private int limit;

    /// The number of extents in the current chunk.
    private int count;

    /// The pending extent, which the next one may extend; none if its length is 0.
    private long lastLength;

    private long lastFlags;

    /// The first part of an incomplete block; none if its length is 0.
    private int partBytes;

    private long partFlags;

    /// @param blockBytes the minimum block size, of which offset and length are multiples
    StatusReply(Replies replies, Request request, int blockBytes) {
        this.replies = replies;
        this.request = request;
        this.blockBytes = blockBytes;
    }

    /// Returns the maximum size of the extents of a reply.
    static int bytesMax(boolean oneExtent) {
        return oneExtent ? 0 : EXTENTS_MAX * EXTENDED_EXTENT_BYTES;
    }

    /// Builds the whole reply.
    ByteBuf make(List<Selected> contexts, boolean oneExtent) throws BlockException {
        limit = oneExtent ? 1 : EXTENTS_MAX / contexts.size();
        int left = contexts.size();
        for (Selected each : contexts) {
            left--;
            put(each, left == 0 ? NbdProtocol.REPLY_FLAG_DONE : 0);
        }
        return out;
    }

    /// Appends a chunk. Its header is written last, since it contains the length.
    private void put(Selected selected, int flags) throws BlockException {
        count = 0;
        lastLength = 0;
        partBytes = 0;
        int start = out.writerIndex();
        out.writeZero(replies.chunkBytes + (replies.extended ? 2 : 1) * Integer.BYTES);
        ask(selected.context());
        int end = out.writerIndex();
        out.writerIndex(start);
        int type = replies.extended ? NbdProtocol.REPLY_TYPE_BLOCK_STATUS_EXT : NbdProtocol.REPLY_TYPE_BLOCK_STATUS;
        int length = end - start - replies.chunkBytes;
        replies.chunk(out, flags, type, request.cookie, request.origin, length);
        out.writeInt(selected.id());
        if (replies.extended) {
            out.writeInt(count);
        }
        out.writerIndex(end);
    }

    private void ask(MetaContext context) throws BlockException {
        long covered = 0;
        int questions = 0;
        while (covered < request.length && count < limit) {
            boolean hasSome = count > 0 || lastLength > 0;
            if (++questions > QUERIES_MAX && hasSome) {
                break;
            }
            request.requireOpen();
            long left = request.length - covered;
            long from = request.offset + covered;
            for (Status status : ExtentLimit.run(limit == 1, () -> context.statuses(from, left))) {
                long length = Math.min(status.length(), request.length - covered);
                add(context, length, status.flags());
                covered += length;
            }
        }
        putLast();
    }

    /// Adds whole blocks unchanged, and merges the flags within a block that has mixed status.
    private void add(MetaContext context, long length, long flags) {
        long left = length;
        if (partBytes > 0) {
            int more = (int) Math.min(left, blockBytes - partBytes);
            partFlags = context.mixed(partFlags, flags);
            partBytes += more;
            left -= more;
            if (partBytes < blockBytes) {
                return;
            }
            join(blockBytes, partFlags);
        }
        long whole = left & -blockBytes;
        join(whole, flags);
        partBytes = (int) (left - whole);
        partFlags = flags;
    }

    private void join(long length, long flags) {
        if (length == 0) {
            return;
        }
        if (lastFlags != flags) {
            putLast();
        }
        lastLength += length;
        lastFlags = flags;
    }

    private void putLast() {
        if (lastLength == 0 || count == limit) {
            return;
        }
        if (replies.extended) {
            out.writeLong(lastLength);
            out.writeLong(lastFlags);
        } else {
            out.writeInt((int) lastLength);
            out.writeInt((int) lastFlags);
        }
        count++;
        lastLength = 0;
    }
}
