package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Negotiation;
import dev.lockstep.nbd.server.transmission.Client;
import dev.lockstep.nbd.server.transmission.Receiver;
import dev.lockstep.nbd.server.transmission.TransmissionHandler;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.socket.DuplexChannel;
import io.netty.handler.ssl.SslHandler;
import io.netty.util.concurrent.Future;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.concurrent.CountDownLatch;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One client from its acceptance until its socket is closed and its last request is done.
final class Connection implements Client {
    private static final Logger LOG = LoggerFactory.getLogger(Connection.class);

    private final NbdServer server;
    private final Channel channel;
    private final Receiver receiver = new Receiver();
    private final CountDownLatch end = new CountDownLatch(1);

    /// Set on the event loop, in the same task that resolved its name.
    private volatile @Nullable Export export;

    Connection(NbdServer server, Channel channel) {
        this.server = server;
        this.channel = channel;
        channel.config().setRecvByteBufAllocator(receiver);
    }

    Receiver receiver() {
        return receiver;
    }

    /// What takes the handshake's place.
    TransmissionHandler transmission(Negotiation.Transmission agreed) {
        return new TransmissionHandler(this, channel, agreed, server.heldBytes(), server.faults());
    }

    @Nullable
    Export export() {
        return export;
    }

    /// The handshake has ended in the use of an export. On the event loop.
    void uses(Export chosen) {
        export = chosen;
        server.negotiated(this);
    }

    /// A write that failed has closed the socket before anybody is told: then there is nothing to
    /// read, and Netty would complain.
    @Override
    public void read(boolean on) {
        if (channel.isOpen()) {
            channel.config().setAutoRead(on);
        }
    }

    @Override
    public void drop(String reason) {
        LOG.debug("{}: dropped: {}", this, reason);
        server.complain(this + ": " + reason);
        channel.close();
    }

    /// Hangs up because the peer may not come in.
    void refuse(String reason) {
        refused(reason);
        channel.close();
    }

    /// Says that the peer may not come in, which whoever set that up should hear of.
    void refused(String reason) {
        LOG.info("{}: {}", this, reason);
    }

    @Override
    public void drop(Throwable cause) {
        if (cause instanceof IOException
                || cause instanceof UncheckedIOException
                || cause.getCause() instanceof SSLException) {
            LOG.debug("{}: {}", this, cause.toString());
        } else {
            LOG.warn("{}: dropped", this, cause);
        }
        channel.close();
    }

    /// Lets what is in flight finish and be answered, then closes. From any thread.
    void finish() {
        channel.eventLoop().execute(() -> channel.pipeline().fireUserEventTriggered(Finish.INSTANCE));
    }

    @Override
    public void endOutput() {
        DuplexChannel socket = (DuplexChannel) channel;
        SslHandler tls = channel.pipeline().get(SslHandler.class);
        if (tls == null) {
            socket.shutdownOutput();
        } else {
            tls.closeOutbound().addListener(sent -> {
                if (sent.isSuccess()) {
                    channel.pipeline().remove(tls);
                    socket.shutdownOutput();
                }
            });
        }
    }

    /// Closes now; requests in flight go unanswered. From any thread.
    ChannelFuture close() {
        return channel.close();
    }

    /// Closes now if it uses `unwanted`. From any thread but the loop's. Since the question is put
    /// on the event loop, a handshake that is just being granted that export is caught too.
    ///
    /// @return whether it did
    boolean closeIfUsing(Export unwanted) throws InterruptedException {
        Future<Boolean> answer = channel.eventLoop().submit(() -> {
            boolean using = unwanted.equals(export);
            if (using) {
                channel.close();
            }
            return using;
        });
        answer.await();
        return answer.isSuccess() && answer.getNow();
    }

    @Override
    public void ended() {
        if (end.getCount() > 0) {
            end.countDown();
            server.ended(this);
        }
    }

    void awaitEnd() throws InterruptedException {
        end.await();
    }

    ConnectionInfo info() {
        Export used = export;
        return new ConnectionInfo(peer(), used == null ? "" : used.name());
    }

    @Override
    public String toString() {
        return "NBD client " + peer();
    }

    private String peer() {
        String remote = String.valueOf(channel.remoteAddress());
        return remote.isEmpty() || remote.equals("null") ? String.valueOf(channel.localAddress()) : remote;
    }
}
