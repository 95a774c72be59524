package dev.lockstep.nbd.server;

import dev.lockstep.nbd.SocketFile;
import io.netty.channel.Channel;
import io.netty.channel.unix.UnixChannel;
import java.io.Closeable;
import java.net.InetSocketAddress;
import org.jspecify.annotations.Nullable;

/// A listening socket of an [NbdServer].
///
/// @param file the file of a Unix socket that the server created and will remove
record Listener(Channel channel, @Nullable SocketFile file) implements Closeable {
    /// Returns the system's error message without the name of the system call.
    static String reason(Throwable cause) {
        return String.valueOf(cause.getMessage())
                .replaceFirst("^[a-z]+\\(\\.\\.\\) failed( with error\\(-[0-9]+\\))?: ", "");
    }

    /// Returns the port of a TCP listener.
    int port() {
        return ((InetSocketAddress) channel.localAddress()).getPort();
    }

    /// Returns whether it listens on all addresses of an IP version.
    boolean isWildcard() {
        return channel.localAddress() instanceof InetSocketAddress local
                && local.getAddress().isAnyLocalAddress();
    }

    /// Returns whether a client waits to be accepted; false without epoll.
    boolean hasClient() {
        return channel instanceof UnixChannel socket
                && InheritedSockets.hasClient(socket.fd().intValue());
    }

    @Override
    public void close() {
        if (file != null) {
            file.remove();
        }
        channel.close().awaitUninterruptibly();
    }
}
