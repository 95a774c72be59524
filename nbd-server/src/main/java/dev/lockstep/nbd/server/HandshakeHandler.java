package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.Negotiation;
import dev.lockstep.nbd.Negotiation.Message;
import dev.lockstep.nbd.Negotiation.Reply;
import dev.lockstep.nbd.Negotiation.State;
import dev.lockstep.nbd.Negotiation.Step;
import dev.lockstep.nbd.Negotiation.Transmission;
import dev.lockstep.nbd.Option;
import dev.lockstep.nbd.OptionCodec;
import dev.lockstep.nbd.OptionReply;
import dev.lockstep.nbd.OptionReplyCodec;
import dev.lockstep.nbd.SiteCommand;
import dev.lockstep.nbd.server.transmission.Client;
import dev.lockstep.nbd.server.transmission.TransmissionHandler;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsAuthorization;
import dev.lockstep.nbd.tls.TlsFailure;
import dev.lockstep.nbd.tls.TlsIdentity;
import io.netty.buffer.ByteBuf;
import io.netty.buffer.Unpooled;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFutureListener;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.socket.ChannelInputShutdownEvent;
import io.netty.handler.codec.ByteToMessageDecoder;
import io.netty.handler.ssl.SslHandler;
import io.netty.handler.ssl.SslHandshakeCompletionEvent;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Future;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import javax.net.ssl.SSLEngine;
import org.jspecify.annotations.Nullable;

/// The handshake of one connection. Decodes messages, passes them to [Negotiation], and encodes the replies. When
/// the client opens an export, a [TransmissionHandler] replaces this handler and takes over the bytes already
/// received.
final class HandshakeHandler extends ByteToMessageDecoder {
    /// A client that sends another option while this many reply bytes are unread is disconnected. The reply to a
    /// single option, such as a list of thousands of exports, may be longer.
    private static final int UNREAD_BYTES_MAX = 256 << 10;

    /// How long a closing server waits for an option that it can answer with ERR_SHUTDOWN. This is only a few round
    /// trips, because a silent client delays the shutdown.
    private static final int LEAVE_MILLIS = 500;

    private static final Reply SITE_GRANTED =
            new Negotiation.ToOption(NbdProtocol.OPT_GO, new OptionReply.Unknown(SiteCommand.GRANTED));

    private static final Reply DESCRIBED = new Negotiation.ToOption(NbdProtocol.OPT_INFO, new OptionReply.Ack());

    /// Kinds of log messages.
    private enum Rejection {
        DEADLINE,
        CREDENTIALS,
        EXPORT
    }

    private final Connection connection;
    private final Negotiation negotiation;
    private final Duration deadline;
    private final @Nullable ServerTls tls;
    private State state;

    /// The rules as of the start of the TLS handshake.
    private volatile TlsAuthorization authorization = _ -> false;

    /// The number of bytes still to be discarded of an option that is too long.
    private long skip;

    /// Whether an option is being answered on another thread. Further input stays buffered until then.
    private boolean isAnswering;

    private @Nullable Future<?> expiry;

    HandshakeHandler(Connection connection, Exports exports, ServerOptions options) {
        this.connection = connection;
        this.tls = options.tls();
        Negotiation.Tls mode =
                tls == null ? Negotiation.Tls.OFF : tls.required() ? Negotiation.Tls.REQUIRED : Negotiation.Tls.ALLOWED;
        Exports visible = connection.session == null ? exports : connection.session;
        this.negotiation = new Negotiation(visible, options.maxConnections() > 1, options.degradations(), mode);
        this.deadline = options.handshakeDeadline();
        this.state = negotiation.start();
    }

    @Override
    public void channelActive(ChannelHandlerContext context) throws IOException {
        if (connection.session != null) {
            connection.peer.identify();
        }
        context.writeAndFlush(context.alloc()
                .buffer(NbdProtocol.GREETING_BYTES)
                .writeLong(NbdProtocol.INIT_MAGIC)
                .writeLong(NbdProtocol.OPTION_MAGIC)
                .writeShort(negotiation.handshakeFlags()));
        startDeadline(context);
    }

    private void startDeadline(ChannelHandlerContext context) {
        cancelDeadline();
        expiry = context.executor()
                .schedule(
                        () -> {
                            connection.rejected(
                                    Rejection.DEADLINE,
                                    "its handshake took longer than %d s; check the client and the network, or raise --handshake-limit or handshake-max-seconds"
                                            .formatted(deadline.toSeconds()));
                            connection.drop("the handshake took longer than " + deadline);
                        },
                        deadline.toNanos(),
                        TimeUnit.NANOSECONDS);
    }

    private void cancelDeadline() {
        if (expiry != null) {
            expiry.cancel(false);
        }
    }

    /// A pending deadline would keep an ended connection and its closed image in memory.
    @Override
    protected void handlerRemoved0(ChannelHandlerContext context) {
        cancelDeadline();
    }

    @Override
    public void channelInactive(ChannelHandlerContext context) throws Exception {
        state = new Negotiation.Closed("the connection is gone");
        super.channelInactive(context);
        connection.ended();
    }

    @Override
    public void userEventTriggered(ChannelHandlerContext context, Object event) throws Exception {
        if (event == ChannelInputShutdownEvent.INSTANCE) {
            context.close();
        } else if (event == Client.Finish.INSTANCE) {
            take(context, new Negotiation.ServerCloses());
            context.executor().schedule(() -> context.close(), LEAVE_MILLIS, TimeUnit.MILLISECONDS);
        } else if (event instanceof SslHandshakeCompletionEvent completion) {
            tlsEnded(context, completion);
        } else {
            super.userEventTriggered(context, event);
        }
    }

    @Override
    public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
        connection.drop(cause);
    }

    @Override
    public void channelWritabilityChanged(ChannelHandlerContext context) {
        connection.read(context.channel().isWritable());
    }

    @Override
    protected void decode(ChannelHandlerContext context, ByteBuf in, List<Object> out) {
        if (isAnswering) {
            if (in.readableBytes() > UNREAD_BYTES_MAX) {
                connection.drop("it does not wait for the replies to its options");
            }
            return;
        }
        if (skip > 0) {
            int now = (int) Math.min(skip, in.readableBytes());
            in.skipBytes(now);
            skip -= now;
            return;
        }
        switch (state) {
            case Negotiation.AwaitingFlags _ -> {
                if (in.readableBytes() >= Integer.BYTES) {
                    take(context, new Negotiation.ClientFlags(in.readInt()));
                }
            }
            case Negotiation.Haggling _, Negotiation.Leaving _ -> decodeOption(context, in);
            case Negotiation.StartingTls _ -> {
                state = new Negotiation.Closed("plaintext data");
                connection.drop("it sent data between STARTTLS and the TLS handshake");
            }
            case Negotiation.Transmission _ -> {}
            case Negotiation.Closed _ -> in.skipBytes(in.readableBytes());
        }
    }

    private void decodeOption(ChannelHandlerContext context, ByteBuf in) {
        if (in.readableBytes() < NbdProtocol.OPTION_HEADER_BYTES) {
            return;
        }
        if (context.channel().bytesBeforeWritable() > UNREAD_BYTES_MAX) {
            state = new Negotiation.Closed("unread replies");
            connection.drop("it does not read the replies to its options");
            return;
        }
        int at = in.readerIndex();
        if (in.getLong(at) != NbdProtocol.OPTION_MAGIC) {
            state = new Negotiation.Closed("no option");
            connection.drop("an option begins with 0x%016x".formatted(in.getLong(at)));
            return;
        }
        int code = in.getInt(at + 8);
        long length = in.getUnsignedInt(at + 12);
        if (length > OptionCodec.OPTION_BYTES_MAX) {
            in.skipBytes(NbdProtocol.OPTION_HEADER_BYTES);
            skip = length;
            take(context, new Negotiation.Asked(OptionCodec.tooLong(code, length)));
        } else if (in.readableBytes() >= NbdProtocol.OPTION_HEADER_BYTES + length) {
            in.skipBytes(NbdProtocol.OPTION_HEADER_BYTES);
            ByteBuffer data = in.nioBuffer(in.readerIndex(), (int) length);
            in.skipBytes((int) length);
            take(context, new Negotiation.Asked(OptionCodec.decode(code, data)));
        }
    }

    private void take(ChannelHandlerContext context, Message message) {
        State before = state;
        if (connection.session != null
                && before instanceof Negotiation.Haggling
                && message instanceof Negotiation.Asked) {
            isAnswering = true;
            connection.callSession(() -> {
                Step step = negotiation.step(before, message);
                context.executor().execute(() -> resume(context, before, message, step));
            });
        } else {
            apply(context, message, negotiation.step(before, message));
        }
    }

    /// Applies a step that was taken on another thread, and decodes the input that has arrived meanwhile.
    private void resume(ChannelHandlerContext context, State before, Message message, Step step) {
        isAnswering = false;
        try {
            if (context.channel().isOpen()) {
                if (step.replies().contains(DESCRIBED)) {
                    // A listing opens one image after the other. Its client could as well stay connected to one.
                    startDeadline(context);
                }
                // The server may have begun to shut down.
                apply(context, message, state.equals(before) ? step : negotiation.step(state, message));
            }
            if (!context.isRemoved()) {
                channelRead(context, Unpooled.EMPTY_BUFFER);
            }
        } catch (Exception e) {
            connection.drop(e);
        }
    }

    private void apply(ChannelHandlerContext context, Message message, Step step) {
        Channel channel = context.channel();
        if (!(state instanceof Negotiation.Closed)) {
            report(message, step);
        }
        state = step.next();
        ServerTls using = tls;
        if (state instanceof Negotiation.StartingTls && using != null) {
            startTls(context, using, step.replies());
            return;
        }
        send(context, step.replies());
        if (state instanceof Transmission transmission) {
            connection.uses(transmission.export());
            TransmissionHandler next = connection.transmission(transmission);
            if (step.replies().contains(SITE_GRANTED)) {
                next.offerSite(() -> negotiation.exports().site(transmission.export()));
            }
            if (channel.pipeline().get(SslHandler.class) == null) {
                connection.receiver().use(next);
            } else {
                connection.receiver().useTls();
            }
            context.pipeline().replace(this, null, next);
            connection.read(true);
        } else if (state instanceof Negotiation.Closed) {
            context.writeAndFlush(Unpooled.EMPTY_BUFFER).addListener(ChannelFutureListener.CLOSE);
        }
    }

    /// Reports a step in which the client has violated the protocol or has been rejected.
    private void report(Message message, Step step) {
        if (step.next() instanceof Negotiation.Closed(String reason, var cause)) {
            switch (cause) {
                case VIOLATION -> connection.violated(reason);
                case REJECTED -> rejectedExport(Rejection.EXPORT, reason);
                case ORDERLY -> {}
            }
        } else if (!step.replies().isEmpty()
                && step.replies().getFirst()
                        instanceof Negotiation.ToOption(int code, OptionReply.Refusal(int type, String reason))) {
            // A client may list contexts without structured replies, and accept an error.
            boolean isInvalid = type == NbdProtocol.REP_ERR_INVALID && code != NbdProtocol.OPT_LIST_META_CONTEXT;
            if (isInvalid || message instanceof Negotiation.Asked(Option.Malformed _)) {
                connection.violated("an invalid option %s: %s".formatted(Integer.toUnsignedString(code), reason));
            } else if (type == NbdProtocol.REP_ERR_TLS_REQD) {
                connection.rejected(
                        type, "it does not use TLS, which this server requires; configure TLS in the client");
            } else if (code == NbdProtocol.OPT_GO
                    && type != NbdProtocol.REP_ERR_UNSUP
                    && type != NbdProtocol.REP_ERR_SHUTDOWN) {
                rejectedExport(type, reason);
            }
        }
    }

    private void rejectedExport(Object kind, String reason) {
        connection.rejected(kind, reason + "; compare the client's settings with the server's exports");
    }

    private static void send(ChannelHandlerContext context, List<Reply> replies) {
        replies.forEach(reply -> context.write(encode(reply)));
        context.flush();
    }

    /// Gets the TLS engine and the authorization off the event loop, because both may read files, and then replies.
    private void startTls(ChannelHandlerContext context, ServerTls using, List<Reply> replies) {
        connection.read(false);
        Thread.startVirtualThread(() -> {
            try {
                SSLEngine engine = using.credentials().newEngine(null);
                authorization = using.authorization().current();
                context.executor().execute(() -> startTls(context, engine, replies));
            } catch (IOException e) {
                connection.rejected(
                        Rejection.CREDENTIALS, "cannot start TLS: %s; correct that file".formatted(e.getMessage()));
                connection.close();
            } catch (RejectedExecutionException _) {
                // The server was closed meanwhile, and this connection with it.
            } catch (RuntimeException e) {
                connection.drop(e);
            }
        });
    }

    private void startTls(ChannelHandlerContext context, SSLEngine engine, List<Reply> replies) {
        if (context.isRemoved()) {
            return;
        }
        send(context, replies);
        context.pipeline().addFirst(new TlsHandler(connection, engine));
        connection.read(true);
    }

    private void tlsEnded(ChannelHandlerContext context, SslHandshakeCompletionEvent completion) {
        SslHandler handler = context.pipeline().get(SslHandler.class);
        if (!completion.isSuccess() || handler == null) {
            // The TLS handler closes the connection itself after it has sent its alert.
            TlsFailure.report(completion.cause(), connection::rejected);
            return;
        }
        String identity = TlsIdentity.of(handler.engine());
        if (!authorization.allows(identity)) {
            TlsFailure.report(TlsFailure.unauthorized(identity), connection::rejected);
            connection.close();
            return;
        }
        connection.peer.tlsIdentity = identity;
        take(context, new Negotiation.TlsBegun());
    }

    private static ByteBuf encode(Reply reply) {
        return switch (reply) {
            case Negotiation.ToOption(int code, var body) ->
                Unpooled.wrappedBuffer(OptionReplyCodec.encode(code, body));
            case Negotiation.ToExportName(long size, int flags, boolean padded) -> {
                int padding = padded ? NbdProtocol.EXPORT_NAME_PADDING_BYTES : 0;
                yield Unpooled.buffer(Long.BYTES + Short.BYTES + padding)
                        .writeLong(size)
                        .writeShort(flags)
                        .writeZero(padding);
            }
        };
    }
}
