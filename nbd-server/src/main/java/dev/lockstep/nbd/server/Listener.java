package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.SocketFile;
import io.netty.channel.Channel;
import java.net.InetSocketAddress;
import java.nio.channels.UnresolvedAddressException;
import org.jspecify.annotations.Nullable;

/// A listening socket of an [NbdServer].
///
/// @param address the bound address, with the chosen port
/// @param file the file of a Unix socket that the server created and will remove
record Listener(Address address, Channel channel, @Nullable SocketFile file) {
    /// Returns the system's error message without the name of the system call.
    static String reason(Throwable cause) {
        return cause instanceof UnresolvedAddressException
                ? "the host is not known"
                : String.valueOf(cause.getMessage())
                        .replaceFirst("^[a-z]+\\(\\.\\.\\) failed with error\\(-[0-9]+\\): ", "");
    }

    /// Returns the requested address with the port that the channel was given.
    static Address actual(Address asked, Channel channel) {
        return asked instanceof Address.Tcp(String host, var _)
                        && channel.localAddress() instanceof InetSocketAddress local
                ? new Address.Tcp(host, local.getPort())
                : asked;
    }

    void close() {
        if (file != null) {
            file.remove();
        }
        channel.close().awaitUninterruptibly();
    }
}
