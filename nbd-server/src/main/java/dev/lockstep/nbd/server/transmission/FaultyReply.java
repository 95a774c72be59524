package dev.lockstep.nbd.server.transmission;

import dev.lockstep.nbd.server.ServerFault;
import dev.lockstep.nbd.server.ServerFault.Effect;
import io.netty.buffer.ByteBuf;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelOutboundHandlerAdapter;
import io.netty.channel.ChannelPromise;

/// Truncates or corrupts the one reply that passes while this handler is in the pipeline.
final class FaultyReply extends ChannelOutboundHandlerAdapter {
    private final Effect effect;
    private int passed;

    private FaultyReply(Effect effect) {
        this.effect = effect;
    }

    /// Sends a reply with the given effect. Other replies are unaffected, except that none follows a truncated one.
    static void send(ChannelHandlerContext context, Outbox outbox, Request request, Effect effect) {
        outbox.flush();
        FaultyReply spoiler = new FaultyReply(effect);
        context.pipeline().addBefore(context.name(), null, spoiler);
        request.answer(outbox);
        outbox.flush();
        context.pipeline().remove(spoiler);
        if (effect instanceof ServerFault.Cut) {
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
        switch (effect) {
            case ServerFault.Cut(int end) ->
                bytes.writerIndex(bytes.readerIndex() + Math.clamp((long) end - before, 0, length));
            case ServerFault.Corrupt(int position) -> {
                int at = position - before;
                if (at >= 0 && at < length) {
                    int index = bytes.readerIndex() + at;
                    bytes.setByte(index, ~bytes.getByte(index));
                }
            }
            case ServerFault.Nothing _, ServerFault.Refuse _, ServerFault.Drop _ -> {}
        }
        return bytes;
    }
}
