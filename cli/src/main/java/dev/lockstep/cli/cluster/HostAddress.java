package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.DatagramSocket;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.NetworkInterface;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Parses and finds the IP addresses of hosts. Names are not accepted: a host's own name often resolves to a
/// loopback address there, which the other hosts cannot use.
final class HostAddress {
    /// The highest port that leaves room for the ports that follow it.
    static final int PORT_MAX = 65_532;

    private static final Pattern WITH_PORT = Pattern.compile("(\\[.*]|[^:]*):([0-9]{1,5})");
    private static final Pattern SHORT_IPV4 = Pattern.compile("[0-9]*(\\.[0-9]*){0,2}");

    private HostAddress() {}

    /// Parses `IP[:PORT]`.
    ///
    /// @param option names the value in an error
    static Address.Tcp parse(String option, String text, int defaultPort) {
        Matcher parts = WITH_PORT.matcher(text);
        String host = parts.matches() ? parts.group(1) : text;
        int port = parts.matches() ? Integer.parseInt(parts.group(2)) : defaultPort;
        if (port < 1 || port > PORT_MAX) {
            throw new UsageError("%s '%s': the port must be between 1 and %d".formatted(option, text, PORT_MAX));
        }
        try {
            InetAddress address = InetAddress.ofLiteral(host);
            if (!address.isAnyLocalAddress() && !SHORT_IPV4.matcher(host).matches()) {
                return new Address.Tcp(address.getHostAddress(), port);
            }
        } catch (IllegalArgumentException _) {
            // Reported below.
        }
        throw new UsageError(
                "%s '%s' is not the IP address of a host; write for example 10.0.0.11".formatted(option, text));
    }

    /// Returns whether this host has an IP address.
    static boolean isLocal(String address) throws IOException {
        InetAddress parsed = InetAddress.ofLiteral(address);
        return parsed.isLoopbackAddress() || NetworkInterface.getByInetAddress(parsed) != null;
    }

    /// Returns whether a text is an IP address that this host lacks; false for a name.
    static boolean isMissing(String address) throws IOException {
        try {
            return !isLocal(address) && !InetAddress.ofLiteral(address).isAnyLocalAddress();
        } catch (IllegalArgumentException _) {
            return false;
        }
    }

    /// Returns the IP address from which this host would connect to another. Sends no packet.
    static String facing(Address.Tcp other) throws IOException {
        try (DatagramSocket socket = new DatagramSocket()) {
            socket.connect(new InetSocketAddress(InetAddress.getByName(other.host()), other.port()));
            return socket.getLocalAddress().getHostAddress();
        } catch (IOException e) {
            throw new IOException(
                    "cannot find a route to %s: %s; check the address and the network".formatted(other, e.getMessage()),
                    e);
        }
    }
}
