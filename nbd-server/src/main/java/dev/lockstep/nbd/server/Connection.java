package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.Negotiation;
import dev.lockstep.nbd.server.transmission.Client;
import dev.lockstep.nbd.server.transmission.Receiver;
import dev.lockstep.nbd.server.transmission.TransmissionHandler;
import io.netty.channel.Channel;
import io.netty.channel.EventLoop;
import io.netty.channel.socket.DuplexChannel;
import io.netty.handler.ssl.SslHandler;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.RejectedExecutionException;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One client connection, from accept until its socket is closed and its last request has completed.
final class Connection implements Client, LoopAffinity.Handler {
    private static final Logger LOG = LoggerFactory.getLogger(Connection.class);

    /// How long closing waits for a dedicated loop, which may be waiting for a hung disk.
    private static final long DEDICATED_CLOSE_MILLIS = 200;

    private final NbdServer server;
    private final LoopAffinity affinity;
    private final Channel channel;
    private final Receiver receiver = new Receiver();
    private final CountDownLatch end = new CountDownLatch(1);

    /// Set on the event loop, in the same task that resolved its name.
    private volatile @Nullable Export export;

    /// Whether the client has sent `NBD_CMD_DISC`. Used on the event loop.
    private boolean isOrderly;

    private volatile Runnable detach = () -> {};

    /// Whether the connection gets a dedicated loop while it is busy. Used on the event loop.
    private boolean mayMove;

    Connection(NbdServer server, Transport transport, Channel channel) {
        affinity = new LoopAffinity(channel, transport, this);
        this.server = server;
        this.channel = channel;
        channel.config().setRecvByteBufAllocator(receiver);
    }

    Receiver receiver() {
        return receiver;
    }

    /// Creates the handler that replaces the handshake handler.
    TransmissionHandler transmission(Negotiation.Transmission agreed) {
        Exports.Attachment attachment = server.exports().attach(agreed.export(), this::close);
        detach = attachment.detach();
        Exports.Scheduling scheduling = server.exports().scheduling(agreed.export());
        mayMove = scheduling == Exports.Scheduling.DEDICATED_LOOP;
        TransmissionHandler handler =
                new TransmissionHandler(this, channel, agreed, attachment.root(), server.heldBytes(), server.faults());
        if (scheduling != Exports.Scheduling.VIRTUAL_THREADS) {
            handler.useFlushThread();
        }
        return handler;
    }

    @Override
    public void requestReceived() {
        if (mayMove) {
            affinity.countRequest();
        }
    }

    @Override
    public void pause(Runnable paused) {
        channel.pipeline().get(TransmissionHandler.class).pause(paused);
    }

    @Override
    public void resume() {
        TransmissionHandler paused = channel.pipeline().get(TransmissionHandler.class);
        if (paused == null || !channel.isOpen()) {
            // Netty notifies no handler of a channel that closes between two loops.
            ended();
            return;
        }
        TransmissionHandler next = paused.successor();
        if (channel.pipeline().get(SslHandler.class) == null) {
            receiver.use(next);
        }
        channel.pipeline().replace(paused, null, next);
        next.takeTurn();
    }

    @Nullable
    Export export() {
        return export;
    }

    /// Records the export that the client opened. Called on the event loop.
    void uses(Export chosen) {
        export = chosen;
        server.negotiated(this);
    }

    /// A failed write closes the socket before any handler is notified, and Netty rejects a read of a closed
    /// socket.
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
        close();
    }

    /// Disconnects a client that is not authorized.
    void refuse(String reason) {
        refused(reason);
        channel.close();
    }

    /// Logs that a client was rejected, so that the operator sees it.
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

    /// Completes and answers the requests in flight, then closes. Thread-safe.
    void finish() {
        affinity.execute(() -> channel.pipeline().fireUserEventTriggered(Finish.INSTANCE));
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

    /// Closes immediately; requests in flight get no reply. Thread-safe.
    void close() {
        try {
            affinity.execute(channel::close);
        } catch (RejectedExecutionException _) {
            // A loop closes its channels when it ends.
        }
    }

    /// Waits for [#close], but only briefly on a dedicated loop.
    void awaitClosed() {
        if (affinity.isDedicated()) {
            boolean _ = channel.closeFuture().awaitUninterruptibly(DEDICATED_CLOSE_MILLIS);
        } else {
            channel.closeFuture().awaitUninterruptibly();
        }
    }

    EventLoop handshakeLoop() {
        return affinity.sharedLoop();
    }

    @Override
    public void disconnectRequested() {
        isOrderly = true;
    }

    @Override
    public void ended() {
        if (end.getCount() > 0) {
            affinity.release();
            detach.run();
            end.countDown();
            server.ended(this, isOrderly);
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
