package dev.lockstep.nbd.server;

import dev.lockstep.block.FileCalls;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.KeepAlive;
import dev.lockstep.unix.SocketOwner;
import io.netty.channel.Channel;
import io.netty.channel.epoll.EpollDomainSocketChannel;
import io.netty.channel.epoll.EpollSocketChannel;
import io.netty.channel.epoll.EpollTcpInfo;
import io.netty.channel.socket.DuplexChannel;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.time.Duration;
import java.util.Comparator;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// What the kernel and the handshake show about the other end of a connection. Thread-safe.
final class ConnectionPeer implements Exports.Peer {
    /// The kernel sends a keepalive probe after a second of silence at the earliest.
    private static final Duration PROBE_TIMEOUT = Duration.ofSeconds(2);

    /// The coarsest resolution of the times in [EpollTcpInfo].
    private static final long TICK_MILLIS = 10;

    private static final int TCP_ESTABLISHED = 1;

    private final Channel channel;

    /// Held while a probe has shortened the socket's keepalive time.
    private final ReentrantLock probing = new ReentrantLock();

    private volatile String origin = "";

    volatile String tlsIdentity = "";
    volatile boolean hasOpenedExport;
    volatile boolean hasDisconnectedCleanly;

    ConnectionPeer(Channel channel) {
        this.channel = channel;
    }

    /// Records where the connection comes from. Called on the event loop, before the handshake.
    void identify() throws IOException {
        if (channel instanceof EpollDomainSocketChannel unix) {
            origin = "uid-" + Integer.toUnsignedString(unix.peerCredentials().uid());
        } else if (channel.remoteAddress() instanceof InetSocketAddress remote) {
            origin = "ip-" + remote.getAddress().getHostAddress();
        } else {
            throw new IOException("the client has reset its connection");
        }
    }

    /// Returns the client's process ID, or 0 if it is unknown, as over TCP or from another PID namespace.
    int unixProcessId() {
        try {
            return channel instanceof EpollDomainSocketChannel unix && unix.isOpen()
                    ? unix.peerCredentials().pid()
                    : 0;
        } catch (IOException _) {
            return 0;
        }
    }

    @Override
    public String origin() {
        return origin;
    }

    @Override
    public String tlsIdentity() {
        return tlsIdentity;
    }

    @Override
    public boolean hasOpenedExport() {
        return hasOpenedExport;
    }

    @Override
    public boolean hasDisconnectedCleanly() {
        return hasDisconnectedCleanly;
    }

    @Override
    public boolean hasHungUp() {
        return !channel.isOpen() || ((DuplexChannel) channel).isInputShutdown();
    }

    @Override
    public @Nullable ProcessHandle process() {
        if (!(channel instanceof EpollSocketChannel tcp)) {
            int processId = unixProcessId();
            return processId == 0 ? null : ProcessHandle.of(processId).orElse(null);
        }
        long inode = SocketOwner.clientInode(tcp.remoteAddress(), tcp.localAddress());
        return inode == 0 ? null : FileCalls.call(() -> ownerOf(inode)).orElse(null);
    }

    /// Begins with the highest process ID, because a client has usually just started.
    private static Optional<ProcessHandle> ownerOf(long socketInode) {
        String socket = "socket:[%d]".formatted(socketInode);
        return ProcessHandle.allProcesses()
                .sorted(Comparator.reverseOrder())
                .filter(process -> SocketOwner.socketsOf(process).contains(socket))
                .findFirst();
    }

    @Override
    public boolean responds(long sinceNanos) throws InterruptedException {
        if (channel instanceof EpollDomainSocketChannel unix) {
            // An empty write sends nothing, and fails if the other end is closed.
            return testSocket(() -> unix.fd().writeAddress(0, 0, 0) == 0);
        }
        EpollSocketChannel tcp = (EpollSocketChannel) channel;
        long deadline = System.nanoTime() + PROBE_TIMEOUT.toNanos();
        probing.lockInterruptibly();
        try {
            // A host that has closed its socket answers the keepalive probe with a reset.
            setKeepAliveTime(tcp, 1);
            while (!testSocket(() -> hasReceivedSince(tcp, sinceNanos))) {
                if (!channel.isOpen() || System.nanoTime() - deadline > 0) {
                    return false;
                }
                boolean _ = channel.closeFuture().await(TICK_MILLIS);
            }
            return true;
        } finally {
            try {
                setKeepAliveTime(tcp, KeepAlive.IDLE_SECONDS);
            } finally {
                probing.unlock();
            }
        }
    }

    private static boolean hasReceivedSince(EpollSocketChannel tcp, long sinceNanos) {
        long elapsedMillis = TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - sinceNanos);
        EpollTcpInfo info = tcp.tcpInfo();
        return info.state() == TCP_ESTABLISHED
                && Math.min(info.lastAckRecv(), info.lastDataRecv()) + TICK_MILLIS < elapsedMillis;
    }

    private static void setKeepAliveTime(EpollSocketChannel tcp, int seconds) {
        tcp.eventLoop().execute(() -> {
            if (tcp.isOpen()) {
                tcp.config().setTcpKeepIdle(seconds);
            }
        });
    }

    /// Runs a test on the event loop, where the descriptor cannot be closed and reused. An error counts as false.
    private boolean testSocket(Callable<Boolean> test) throws InterruptedException {
        try {
            return channel.eventLoop()
                    .submit(() -> channel.isOpen() && test.call())
                    .get();
        } catch (ExecutionException _) {
            return false;
        }
    }
}
