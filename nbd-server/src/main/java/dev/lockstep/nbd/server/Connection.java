package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.Negotiation;
import dev.lockstep.nbd.ReceivedRequest;
import dev.lockstep.nbd.server.transmission.Client;
import dev.lockstep.nbd.server.transmission.Receiver;
import dev.lockstep.nbd.server.transmission.TransmissionHandler;
import io.netty.channel.Channel;
import io.netty.channel.EventLoop;
import io.netty.channel.socket.DuplexChannel;
import io.netty.handler.ssl.SslHandler;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.RejectedExecutionException;
import javax.net.ssl.SSLException;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One client connection, from accept until its socket is closed and its last request has completed.
final class Connection implements Client {
    private static final Logger LOG = LoggerFactory.getLogger(Connection.class);

    private final NbdServer server;

    private final Channel channel;
    private final Receiver receiver = new Receiver();
    private final CountDownLatch end = new CountDownLatch(1);

    /// Set on the event loop, in the same task that resolved its name.
    private volatile @Nullable Export export;

    final ConnectionPeer peer;

    private volatile Runnable detach = () -> {};

    /// Null unless the server opens its exports on demand.
    final Exports.@Nullable Session session;

    /// The thread of the latest call to the session. Used on the event loop.
    private @Nullable Thread sessionCall;

    Connection(NbdServer server, Channel channel) {
        this.server = server;
        this.channel = channel;
        this.peer = new ConnectionPeer(channel);
        this.session = server.exports().openSession(peer);
        channel.config().setRecvByteBufAllocator(receiver);
    }

    Receiver receiver() {
        return receiver;
    }

    /// Creates the handler that replaces the handshake handler.
    TransmissionHandler transmission(Negotiation.Transmission agreed) {
        Exports.Attachment attachment = server.exports().attach(agreed.export(), this::close, peer);
        detach = attachment.detach();
        TransmissionHandler handler =
                new TransmissionHandler(this, channel, agreed, attachment.root(), server.heldBytes(), server.faults());
        if (server.exports().isReplica(agreed.export())) {
            handler.serveReplica();
        }
        return handler;
    }

    @Nullable
    Export export() {
        return export;
    }

    /// Runs a call to the session on a virtual thread, after the previous one. Called on the event loop.
    void callSession(Runnable call) {
        Thread previous = sessionCall;
        sessionCall = Thread.startVirtualThread(() -> {
            try {
                if (previous != null) {
                    previous.join();
                }
                call.run();
            } catch (RejectedExecutionException _) {
                // The server was closed meanwhile, and this connection with it.
            } catch (InterruptedException | RuntimeException e) {
                drop(e);
            }
        });
    }

    /// Records the export that the client opened. Called on the event loop.
    void uses(Export chosen) {
        export = chosen;
        peer.hasOpenedExport = true;
        server.negotiated(this, chosen);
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
        violated(reason);
        close();
    }

    @Override
    public void violated(String reason) {
        LOG.debug("{}: {}", this, reason);
        server.complain(this + ": " + reason);
    }

    /// Logs why the server rejects this client.
    ///
    /// @param kind see [dev.lockstep.nbd.FailureLog]
    void rejected(Object kind, String reason) {
        server.admission().warn(kind, "rejected the %s: %s".formatted(this, reason));
    }

    @Override
    public void failed(int command, Throwable cause) {
        Export used = export;
        server.failures().requestFailed(ReceivedRequest.Command.of(command), used == null ? "" : used.name(), cause);
    }

    @Override
    public void drop(Throwable cause) {
        if (cause instanceof IOException
                || cause instanceof UncheckedIOException
                || cause.getCause() instanceof SSLException) {
            LOG.debug("{}: {}", this, cause.toString());
        } else {
            server.failures().failed("disconnected an NBD client", cause);
        }
        channel.close();
    }

    /// Completes and answers the requests in flight, then closes. Thread-safe.
    void finish() {
        channel.pipeline().fireUserEventTriggered(Finish.INSTANCE);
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
        channel.close();
    }

    /// Waits for [#close].
    void awaitClosed() {
        channel.closeFuture().awaitUninterruptibly();
    }

    EventLoop loop() {
        return channel.eventLoop();
    }

    @Override
    public void disconnectRequested() {
        peer.hasDisconnectedCleanly = true;
    }

    @Override
    public void ended() {
        if (end.getCount() > 0) {
            if (session != null) {
                callSession(session::close);
            }
            detach.run();
            end.countDown();
            server.ended(this, peer.hasDisconnectedCleanly);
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
        return "NBD client "
                + describe(
                        channel.remoteAddress() instanceof InetSocketAddress remote ? remote : channel.localAddress());
    }

    /// Formats a socket's address as the command line does.
    static String describe(@Nullable SocketAddress address) {
        return address instanceof InetSocketAddress ip
                ? new Address.Tcp(ip.getAddress().getHostAddress(), ip.getPort()).toString()
                : "unix:" + address;
    }

    private String peer() {
        String remote = String.valueOf(channel.remoteAddress());
        return remote.isEmpty() || remote.equals("null") ? String.valueOf(channel.localAddress()) : remote;
    }
}
