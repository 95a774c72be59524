package dev.lockstep.nbd.server;

import dev.lockstep.block.Budgets;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.KeepAlive;
import io.netty.bootstrap.ServerBootstrap;
import io.netty.buffer.PooledByteBufAllocator;
import io.netty.channel.Channel;
import io.netty.channel.ChannelFuture;
import io.netty.channel.ChannelOption;
import io.netty.channel.EventLoopGroup;
import io.netty.channel.IoEventLoop;
import io.netty.channel.IoHandlerFactory;
import io.netty.channel.MultiThreadIoEventLoopGroup;
import io.netty.channel.epoll.Epoll;
import io.netty.channel.epoll.EpollChannelOption;
import io.netty.channel.epoll.EpollDomainSocketChannel;
import io.netty.channel.epoll.EpollServerDomainSocketChannel;
import io.netty.channel.epoll.EpollServerSocketChannel;
import io.netty.channel.epoll.EpollSocketChannel;
import io.netty.channel.nio.NioIoHandler;
import io.netty.channel.socket.SocketProtocolFamily;
import io.netty.channel.socket.nio.NioServerDomainSocketChannel;
import io.netty.channel.socket.nio.NioServerSocketChannel;
import io.netty.channel.unix.DomainSocketAddress;
import io.netty.channel.unix.IntegerUnixChannelOption;
import io.netty.channel.unix.Socket;
import io.netty.util.NetUtil;
import io.netty.util.ResourceLeakDetector;
import io.netty.util.concurrent.DefaultThreadFactory;
import java.io.IOException;
import java.net.Inet4Address;
import java.net.InetSocketAddress;
import java.nio.channels.spi.SelectorProvider;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.function.UnaryOperator;

/// Hides the differences between the epoll transport on Linux and the portable NIO transport.
final class Transport {
    /// The number of cached buffers of each size, which matches the queue depth of a streaming client. Without that
    /// cache the memory of a large payload returns to the system after almost every request, and the page faults
    /// cost as much as the rest of the request.
    private static final int KEPT_BUFFERS = 8;

    /// The alignment of payload buffers, so that direct I/O can use them. Netty aligns them only if it can use
    /// `sun.misc.Unsafe`; otherwise direct I/O copies the payload.
    static final int PAGE_BYTES = 4096;

    /// Holds a whole large reply, so that the loop is not woken for every part of it.
    private static final int SEND_BUFFER_BYTES = 1 << 20;

    /// Linux's `IPV6_V6ONLY` at the level `IPPROTO_IPV6`.
    private static final ChannelOption<Integer> IPV6_ONLY = new IntegerUnixChannelOption("IPV6_V6ONLY", 41, 26);

    private static final PooledByteBufAllocator ALLOCATOR = allocator();

    static {
        // Netty's leak detection records stack traces. Only the tests enable it.
        if (System.getProperty("io.netty.leakDetection.level") == null) {
            ResourceLeakDetector.setLevel(ResourceLeakDetector.Level.DISABLED);
        }
    }

    private final boolean epoll = Epoll.isAvailable();
    private final EventLoopGroup loops;

    /// @param isReplicated see [dev.lockstep.nbd.Exports#isReplicated]
    Transport(ServerOptions options, boolean isReplicated) {
        ThreadFactory threads = new DefaultThreadFactory("nbd-loop", true);
        loops = new MultiThreadIoEventLoopGroup(options.eventLoops(), threads, NioIoHandler.newFactory()) {
            @Override
            protected IoEventLoop newChild(Executor executor, IoHandlerFactory handlers, Object... arguments) {
                return epoll
                        ? new LeaderLoop(this, executor, options.spin(), isReplicated)
                        : super.newChild(executor, handlers, arguments);
            }
        };
    }

    /// One arena for each of the two loops of a typical server.
    private static PooledByteBufAllocator allocator() {
        // Netty reads this property once, and has no API to set it.
        System.setProperty("io.netty.allocator.maxCachedBufferCapacity", String.valueOf(Budgets.CACHED_BUFFER));
        boolean canAlign = PooledByteBufAllocator.isDirectMemoryCacheAlignmentSupported();
        int order = Integer.numberOfTrailingZeros(Budgets.ARENA_CHUNK / 8192);
        return new PooledByteBufAllocator(true, 0, 2, 8192, order, 64, KEPT_BUFFERS, false, canAlign ? PAGE_BYTES : 0);
    }

    EventLoopGroup loops() {
        return loops;
    }

    /// Ends all loops, and waits for them.
    void shutDown() {
        loops.shutdownGracefully(0, 5, TimeUnit.SECONDS).awaitUninterruptibly();
    }

    /// Starts listening. A Unix socket is bound here, because a Netty channel that bound one removes whatever file
    /// is at its path when it closes.
    ///
    /// @param accepting adds the handlers for accepted connections
    ChannelFuture listen(Address.Unix address, UnaryOperator<ServerBootstrap> accepting) throws IOException {
        if (!epoll) {
            return accepting
                    .apply(bootstrap(true).channel(NioServerDomainSocketChannel.class))
                    .bind(address.socketAddress());
        }
        Socket socket = Socket.newSocketDomain();
        try {
            socket.bind(new DomainSocketAddress(address.path().toString()));
            socket.listen(NetUtil.SOMAXCONN);
        } catch (IOException e) {
            socket.close();
            throw e;
        }
        return accepting.apply(bootstrapListening(socket.intValue(), true)).register();
    }

    /// Starts listening with a socket of the address's own family. An IPv6 socket would turn `0.0.0.0` into `::`.
    ChannelFuture listen(InetSocketAddress address, IpFamilies families, UnaryOperator<ServerBootstrap> accepting) {
        SocketProtocolFamily family =
                address.getAddress() instanceof Inet4Address ? SocketProtocolFamily.INET : SocketProtocolFamily.INET6;
        ServerBootstrap bootstrap = bootstrap(false)
                .channelFactory(() -> epoll
                        ? new EpollServerSocketChannel(family)
                        : new NioServerSocketChannel(SelectorProvider.provider(), family));
        if (epoll && families == IpFamilies.IPV6) {
            bootstrap.option(IPV6_ONLY, 1);
        }
        return accepting.apply(bootstrap).bind(address);
    }

    /// A bootstrap for a socket that listens already.
    ServerBootstrap bootstrapListening(int fd, boolean unix) throws IOException {
        requireEpoll();
        return bootstrap(unix)
                .channelFactory(
                        () -> unix ? new EpollServerDomainSocketChannel(fd, true) : new EpollServerSocketChannel(fd));
    }

    /// A channel of a socket that is connected already.
    Channel connected(int fd, boolean unix) throws IOException {
        requireEpoll();
        Channel channel = unix ? new EpollDomainSocketChannel(fd) : new EpollSocketChannel(fd);
        connectedOptions(unix, channel.config()::setOption);
        return channel;
    }

    ServerBootstrap bootstrap(boolean unix) {
        ServerBootstrap bootstrap = new ServerBootstrap().group(loops);
        connectedOptions(unix, bootstrap::childOption);
        return unix ? bootstrap : bootstrap.option(ChannelOption.SO_REUSEADDR, true);
    }

    /// TCP sizes its send buffer automatically. For a Unix socket this requests the most that the system allows.
    private void connectedOptions(boolean unix, OptionSink sink) {
        sink.set(ChannelOption.ALLOCATOR, ALLOCATOR);
        sink.set(ChannelOption.ALLOW_HALF_CLOSURE, true);
        if (unix) {
            sink.set(ChannelOption.SO_SNDBUF, SEND_BUFFER_BYTES);
        } else {
            sink.set(ChannelOption.TCP_NODELAY, true);
            sink.set(ChannelOption.SO_KEEPALIVE, true);
            if (epoll) {
                sink.set(EpollChannelOption.TCP_KEEPIDLE, KeepAlive.IDLE_SECONDS);
                sink.set(EpollChannelOption.TCP_KEEPINTVL, KeepAlive.INTERVAL_SECONDS);
                sink.set(EpollChannelOption.TCP_KEEPCNT, KeepAlive.PROBES);
            }
        }
    }

    /// A lambda cannot implement a generic method, but a method reference can.
    @FunctionalInterface
    private interface OptionSink {
        <T> void set(ChannelOption<T> option, T value);
    }

    private void requireEpoll() throws IOException {
        if (!epoll) {
            throw new IOException("inherited sockets require epoll, which is only available on Linux");
        }
    }
}
