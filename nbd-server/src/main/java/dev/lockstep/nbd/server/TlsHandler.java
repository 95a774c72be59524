package dev.lockstep.nbd.server;

import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelOutboundBuffer;
import io.netty.handler.ssl.SslHandler;
import javax.net.ssl.SSLEngine;

/// Netty's TLS handler, with a bound on the records that TLS itself generates.
///
/// Replies to requests are bounded by [Allowance]. In TLS 1.3, however, a peer may request any number of key
/// updates, and each response occupies a record buffer until the peer reads it.
final class TlsHandler extends SslHandler {
    /// How long a client may take to read close_notify.
    private static final int CLOSE_NOTIFY_TIMEOUT_MILLIS = 1000;

    /// The maximum number of small records that wait for the kernel, which take 4 MiB of buffers. Replies use few
    /// small records, or large ones.
    private static final int SMALL_RECORDS_MAX = 256;

    private static final int SMALL_BYTES = 1 << 10;

    private final Connection connection;

    TlsHandler(Connection connection, SSLEngine engine) {
        super(engine, Thread::startVirtualThread);
        this.connection = connection;
        setHandshakeTimeoutMillis(0); // the deadline of the whole NBD handshake covers it
        setCloseNotifyFlushTimeoutMillis(CLOSE_NOTIFY_TIMEOUT_MILLIS);
    }

    @Override
    public void channelReadComplete(ChannelHandlerContext context) throws Exception {
        super.channelReadComplete(context);
        ChannelOutboundBuffer waiting = context.channel().unsafe().outboundBuffer();
        if (waiting != null
                && waiting.size() > SMALL_RECORDS_MAX
                && waiting.totalPendingWriteBytes() / waiting.size() < SMALL_BYTES) {
            connection.drop("it sends TLS key updates without reading the responses");
        }
    }
}
