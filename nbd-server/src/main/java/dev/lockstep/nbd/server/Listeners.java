package dev.lockstep.nbd.server;

import dev.lockstep.block.QemuLink;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.SocketFile;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.unix.SocketOwner;
import io.netty.bootstrap.ServerBootstrap;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelHandler;
import io.netty.channel.ChannelHandlerContext;
import io.netty.channel.ChannelInboundHandlerAdapter;
import io.netty.channel.socket.SocketChannel;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The listening sockets of an [NbdServer]. Admits clients by their address, by their user and by the
/// connection limit. Thread-safe.
final class Listeners {
    /// How often a listener at the connection limit checks whether a client is waiting.
    private static final int WAITING_CHECK_MILLIS = 1000;

    private enum Kind {
        NETWORK,
        USER,
        LIMIT,
        EXPOSED
    }

    private final ServerOptions options;
    private final Transport transport;
    private final FailureLog admission;
    private final FailureLog failures;
    private final Supplier<ChannelHandler> starter;
    private final AtomicBoolean hasWarned = new AtomicBoolean();

    /// Guards: listeners, addresses, sockets, closing, isWatching, wasWaiting.
    private final ReentrantLock lock = new ReentrantLock();

    private final List<Listener> listeners = new ArrayList<>();
    private final List<Address> addresses = new ArrayList<>();
    private int sockets;
    private boolean closing;

    /// Whether [#checkWaiting] is scheduled.
    private boolean isWatching;

    /// Whether a client was waiting at the last check, and no client has come or gone since.
    private boolean wasWaiting;

    /// A listener that every host may use without TLS, or null.
    private volatile @Nullable Address unprotected;

    /// @param starter creates the first handler of the clients
    Listeners(
            ServerOptions options,
            Transport transport,
            FailureLog admission,
            FailureLog failures,
            Supplier<ChannelHandler> starter) {
        this.options = options;
        this.transport = transport;
        this.admission = admission;
        this.failures = failures;
        this.starter = starter;
    }

    /// Binds an address, and returns it with the chosen port.
    ///
    /// @param isExplicit whether the operator has chosen the host
    Address listen(Address address, IpFamilies families, boolean isExplicit) throws IOException {
        boolean isPrivate = !isExplicit && !isOpenedByOptions();
        UnaryOperator<ServerBootstrap> accepting = bootstrap -> accepting(bootstrap, isPrivate);
        try {
            SocketFile.makeWay(address);
            return switch (address) {
                case Address.Unix unix -> {
                    Channel bound = await(transport.listen(unix, accepting)).channel();
                    yield add(unix, List.of(new Listener(bound, SocketFile.of(unix))), isPrivate);
                }
                case Address.Tcp tcp -> {
                    List<Listener> bound = families.bind(
                            tcp, each -> await(transport.listen(each, families, accepting)), Listener::port);
                    yield add(tcp.boundTo(bound.getFirst().port()), bound, isPrivate);
                }
            };
        } catch (IOException e) {
            throw SocketFile.cannotListen(address, Listener.reason(e), e);
        }
    }

    /// Whether the options determine who is admitted. TLS that does not verify the clients admits anyone.
    private boolean isOpenedByOptions() {
        ServerTls tls = options.tls();
        return !options.allowedClients().equals(ClientNetworks.ANY)
                || (tls != null && tls.authenticatesClients())
                || QemuLink.isUsed();
    }

    /// Accepts clients on an inherited listening socket, and returns its address.
    Address adopt(int fd) throws IOException {
        boolean unix = InheritedSockets.isUnix(fd);
        InheritedSockets.requireListening(fd);
        InheritedSockets.makeNonBlocking(fd);
        ChannelFuture adopted = accepting(transport.bootstrapListening(fd, unix), false)
                .register()
                .awaitUninterruptibly();
        if (!adopted.isSuccess()) {
            throw new IOException(
                    "cannot listen on descriptor %d: %s".formatted(fd, Listener.reason(adopted.cause())),
                    adopted.cause());
        }
        return add(InheritedSockets.address(fd, unix), List.of(new Listener(adopted.channel(), null)), false);
    }

    private static Listener await(ChannelFuture binding) throws IOException {
        if (!binding.awaitUninterruptibly().isSuccess()) {
            throw new IOException(Listener.reason(binding.cause()), binding.cause());
        }
        return new Listener(binding.channel(), null);
    }

    private ServerBootstrap accepting(ServerBootstrap bootstrap, boolean isPrivate) {
        return bootstrap.handler(new Acceptor(isPrivate)).childHandler(starter.get());
    }

    private Address add(Address address, List<Listener> bound, boolean isPrivate) {
        ServerTls tls = options.tls();
        if (!isPrivate
                && bound.stream().anyMatch(Listener::isWildcard)
                && (tls == null || !tls.required())
                && options.allowedClients().equals(ClientNetworks.ANY)) {
            unprotected = address;
        }
        lock.lock();
        try {
            listeners.addAll(bound);
            addresses.add(address);
            updateAccepting();
        } finally {
            lock.unlock();
        }
        return address;
    }

    List<Address> addresses() {
        lock.lock();
        try {
            return List.copyOf(addresses);
        } finally {
            lock.unlock();
        }
    }

    /// Logs one warning for the server if any host can write to one of these exports.
    void warnIfExposed(Supplier<List<Export>> exports) {
        Address address = unprotected;
        if (address != null
                && !hasWarned.get()
                && exports.get().stream().anyMatch(export -> !export.readOnly() && !export.tlsOnly())
                && !hasWarned.getAndSet(true)) {
            admission.warn(
                    Kind.EXPOSED,
                    ("%s serves a writable export on all addresses without TLS, so any host that reaches the port can"
                                    + " change the disk; listen on one address, allow only some networks, or use TLS")
                            .formatted(address));
        }
    }

    /// Keeps the socket files when the listeners close.
    void leaveSocketFiles() {
        lock.lock();
        try {
            listeners.replaceAll(listener -> new Listener(listener.channel(), null));
        } finally {
            lock.unlock();
        }
    }

    void close() {
        List<Listener> closed;
        lock.lock();
        try {
            closing = true;
            closed = List.copyOf(listeners);
            listeners.clear();
            addresses.clear();
        } finally {
            lock.unlock();
        }
        closed.forEach(Listener::close);
    }

    boolean isClosing() {
        lock.lock();
        try {
            return closing;
        } finally {
            lock.unlock();
        }
    }

    /// Counts a client's socket until it closes, or closes it and returns false if the client is not admitted.
    ///
    /// @param client not yet registered with an event loop
    boolean admit(Channel client) {
        if (!isAllowed(client) || isClosing()) {
            client.unsafe().closeForcibly();
            return false;
        }
        count(1);
        client.closeFuture().addListener(_ -> count(-1));
        return true;
    }

    /// A TCP client that has already reset its connection may have no address.
    private boolean isAllowed(Channel client) {
        ClientNetworks allowed = options.allowedClients();
        if (allowed.equals(ClientNetworks.ANY) || !(client instanceof SocketChannel)) {
            return true;
        }
        if (!(client.remoteAddress() instanceof InetSocketAddress peer)) {
            return false;
        }
        if (allowed.allows(peer.getAddress())) {
            return true;
        }
        admission.warn(
                Kind.NETWORK,
                "rejected the NBD client %s, which is not in the allowed networks (%s); add it to allow-from to admit it"
                        .formatted(peer.getAddress().getHostAddress(), allowed));
        return false;
    }

    /// Returns whether a TCP client belongs to this process's user or to root, and logs it otherwise.
    private boolean isOwnUserOrRoot(Channel client) {
        if (!(client.remoteAddress() instanceof InetSocketAddress peer)
                || !(client.localAddress() instanceof InetSocketAddress local)) {
            return false;
        }
        if (SocketOwner.isOwnUserOrRoot(peer, local)) {
            return true;
        }
        String host = peer.getAddress().getHostAddress();
        admission.warn(
                Kind.USER,
                ("rejected the NBD client %s: a server without an address admits only its own user and root on this"
                                + " host. To admit every user of that client's host, pass --allow-from %s (allow-from"
                                + " in the daemon, --export 127.0.0.1:%d in a hub), or use TLS")
                        .formatted(host, host.replaceFirst("%.*", ""), local.getPort()));
        return false;
    }

    private void count(int change) {
        lock.lock();
        try {
            sockets += change;
            wasWaiting = false;
            updateAccepting();
        } finally {
            lock.unlock();
        }
    }

    private void updateAccepting() {
        boolean accepting = sockets < options.maxConnections();
        listeners.forEach(listener -> listener.channel().config().setAutoRead(accepting));
        if (!accepting && !isWatching && !closing) {
            isWatching = true;
            var _ = transport.loops().schedule(this::checkWaiting, WAITING_CHECK_MILLIS, TimeUnit.MILLISECONDS);
        }
    }

    /// Logs a client that waits at the limit. Reaching the limit is normal, because it is 1 by default.
    private void checkWaiting() {
        boolean isStuck;
        lock.lock();
        try {
            boolean waits =
                    sockets >= options.maxConnections() && listeners.stream().anyMatch(Listener::hasClient);
            isStuck = waits && wasWaiting;
            wasWaiting = waits;
            isWatching = false;
            updateAccepting();
        } finally {
            lock.unlock();
        }
        if (isStuck) {
            admission.warn(
                    Kind.LIMIT,
                    ("an NBD client is waiting because the connection limit of %d is reached; raise it with -e or"
                                    + " max-connections, or disconnect another client")
                            .formatted(options.maxConnections()));
        }
    }

    /// Admits the clients of one listener, one at a time. Runs on the listener's event loop.
    private final class Acceptor extends ChannelInboundHandlerAdapter {
        /// Whether only this process's user and root are admitted.
        private final boolean isPrivate;

        Acceptor(boolean isPrivate) {
            this.isPrivate = isPrivate;
        }

        @Override
        public void channelRead(ChannelHandlerContext context, Object message) {
            Channel client = (Channel) message;
            if (isPrivate && !isOwnUserOrRoot(client)) {
                client.unsafe().closeForcibly();
            } else if (admit(client)) {
                context.fireChannelRead(message);
            }
        }

        /// Netty's next handler pauses accepting for a second.
        @Override
        public void exceptionCaught(ChannelHandlerContext context, Throwable cause) {
            failures.acceptFailed(Connection.describe(context.channel().localAddress()), Listener.reason(cause));
            context.fireExceptionCaught(cause);
        }
    }
}
