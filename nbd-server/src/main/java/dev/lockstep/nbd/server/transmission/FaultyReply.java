package dev.lockstep.nbd.server.transmission;

import dev.lockstep.nbd.server.transmission.FaultSource.Reply;
import dev.lockstep.nbd.server.transmission.FaultSource.Verdict;
import io.netty.buffer.ByteBuf;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelOutboundHandlerAdapter;
import io.netty.channel.ChannelPromise;

/// Truncates or corrupts the one reply that passes while this handler is in the pipeline.
final class FaultyReply extends ChannelOutboundHandlerAdapter {
    private final Verdict fault;
    private int passed;

    private FaultyReply(Verdict fault) {
        this.fault = fault;
    }

    /// Sends a reply with the given fault. Other replies are unaffected, except that none follows a truncated one.
    static void send(ChannelHandlerContext context, Outbox outbox, Request request, Verdict fault) {
        outbox.flush();
        FaultyReply spoiler = new FaultyReply(fault);
        context.pipeline().addBefore(context.name(), null, spoiler);
        request.answer(outbox);
        outbox.flush();
        context.pipeline().remove(spoiler);
        if (fault.reply() == Reply.TRUNCATED) {
            context.close();
        }
    }

    @Override
    public void write(ChannelHandlerContext context, Object message, ChannelPromise promise) {
        context.write(message instanceof ByteBuf bytes ? corrupt(bytes) : message, promise);
    }

    private ByteBuf corrupt(ByteBuf bytes) {
        int before = passed;
        int length = bytes.readableBytes();
        passed += length;
        long at = (long) fault.argument() - before;
        if (fault.reply() == Reply.TRUNCATED) {
            bytes.writerIndex(bytes.readerIndex() + Math.clamp(at, 0, length));
        } else if (at >= 0 && at < length) {
            int index = bytes.readerIndex() + (int) at;
            bytes.setByte(index, ~bytes.getByte(index));
        }
        return bytes;
    }
}
