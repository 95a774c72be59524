package dev.lockstep.nbd;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.net.StandardProtocolFamily;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.regex.Pattern;

/// A server address in command-line form: `unix:PATH`, `HOST:PORT` or `[IPV6]:PORT`.
public sealed interface Address {
    /// A Unix domain socket.
    ///
    /// @param path the socket's file
    record Unix(Path path) implements Address {
        /// The size of the kernel's `sun_path`, excluding the terminating NUL.
        private static final int PATH_BYTES_MAX = 108 - 1;

        /// Checks that the path fits into `sun_path`.
        public Unix {
            int bytes = path.toString().getBytes(StandardCharsets.UTF_8).length;
            if (bytes == 0 || bytes > PATH_BYTES_MAX) {
                throw new IllegalArgumentException("the socket path '%s' has %d bytes; it must have 1 to %d"
                        .formatted(path, bytes, PATH_BYTES_MAX));
            }
        }

        @Override
        public SocketAddress socketAddress() {
            return UnixDomainSocketAddress.of(path);
        }

        @Override
        public boolean isLoopback() {
            return true;
        }

        @Override
        public String toString() {
            return "unix:" + path;
        }
    }

    /// A TCP port of a host.
    ///
    /// @param host a name or a literal address; an IPv6 address has no brackets. A listener binds all addresses
    ///     of a name. `0.0.0.0` means every IPv4 address, and `::` and [#ANY_HOST] every address
    /// @param port 0 makes a listener choose a free port
    record Tcp(String host, int port) implements Address {
        /// The host of a listener on every IPv4 and IPv6 address. Unlike `::`, it also works without IPv6.
        public static final String ANY_HOST = "*";

        private static final int PORT_MAX = 65535;
        private static final Pattern FORBIDDEN = Pattern.compile("[\\[\\]/@?#\\s]");
        private static final Pattern PORT = Pattern.compile("[0-9]{1,5}");

        /// Validates the host and the port.
        public Tcp {
            if (host.isEmpty() || FORBIDDEN.matcher(host).find()) {
                throw new IllegalArgumentException("'%s' is not a valid host name or address".formatted(host));
            }
            if (port < 0 || port > PORT_MAX) {
                throw new IllegalArgumentException("port %d is not between 0 and %d".formatted(port, PORT_MAX));
            }
        }

        @Override
        public SocketAddress socketAddress() {
            return host.equals(ANY_HOST) ? new InetSocketAddress(port) : new InetSocketAddress(host, port);
        }

        /// Returns the address that a listener reports after it has bound this one. [#ANY_HOST] becomes `0.0.0.0`,
        /// to which a local client can connect.
        public Tcp boundTo(int actualPort) {
            return new Tcp(host.equals(ANY_HOST) ? "0.0.0.0" : host, actualPort);
        }

        @Override
        public boolean isLoopback() {
            try {
                for (InetAddress address : IpFamilies.BOTH.resolve(host)) {
                    if (!address.isLoopbackAddress()) {
                        return false;
                    }
                }
                return true;
            } catch (IOException _) {
                return false;
            }
        }

        @Override
        public String toString() {
            return (host.contains(":") ? "[" + host + "]:" : host + ":") + port;
        }
    }

    /// Returns a loopback TCP address with port 0, which makes a listener choose a free port.
    static Address loopback() {
        return new Tcp("127.0.0.1", 0);
    }

    /// Parses an address in command-line form.
    ///
    /// @throws IllegalArgumentException if the text is not a valid address
    static Address parse(String text) {
        if (text.startsWith("unix:")) {
            return new Unix(Path.of(text.substring("unix:".length())));
        }
        int colon = text.lastIndexOf(':');
        String host = colon < 0 ? "" : text.substring(0, colon);
        String port = text.substring(colon + 1);
        if (host.startsWith("[") && host.endsWith("]")) {
            host = host.substring(1, host.length() - 1);
        } else if (host.contains(":")) {
            throw malformed(text);
        }
        if (host.isEmpty() || !Tcp.PORT.matcher(port).matches()) {
            throw malformed(text);
        }
        return new Tcp(host, Integer.parseInt(port));
    }

    /// Returns what a socket connects to or listens on; a host name is looked up, which may block.
    SocketAddress socketAddress();

    /// Returns whether only local processes can reach this address: a Unix socket, or a host with only loopback
    /// addresses. Returns false if the name cannot be resolved. May block.
    boolean isLoopback();

    /// Returns this address with an absolute socket path, unless the absolute path would be too long.
    default Address absolute() {
        if (this instanceof Unix(Path path)) {
            try {
                return new Unix(path.toAbsolutePath());
            } catch (IllegalArgumentException _) {
                return this;
            }
        }
        return this;
    }

    /// Returns whether a listener on this address chooses a free port.
    default boolean takesFreePort() {
        return this instanceof Tcp tcp && tcp.port() == 0;
    }

    /// Opens a blocking socket of this family that is not connected yet.
    default SocketChannel openSocket() throws IOException {
        return this instanceof Unix ? SocketChannel.open(StandardProtocolFamily.UNIX) : SocketChannel.open();
    }

    /// Opens a blocking listening socket of this family that is not bound yet.
    default ServerSocketChannel openServerSocket() throws IOException {
        return this instanceof Unix
                ? ServerSocketChannel.open(StandardProtocolFamily.UNIX)
                : ServerSocketChannel.open();
    }

    /// Returns the address in the form that [#parse] reads.
    @Override
    String toString();

    private static IllegalArgumentException malformed(String text) {
        return new IllegalArgumentException(
                "'%s' is not a valid address: use unix:PATH, HOST:PORT or [IPV6]:PORT".formatted(text));
    }
}
