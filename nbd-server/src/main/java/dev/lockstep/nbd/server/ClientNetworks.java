package dev.lockstep.nbd.server;

import java.math.BigInteger;
import java.net.InetAddress;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;

/// The IP networks from which a server accepts TCP clients. Clients of a Unix socket are not affected.
///
/// ```java
/// ServerOptions options = ServerOptions.DEFAULT.withAllowedClients(ClientNetworks.of("10.0.0.0/24", "::1"));
/// ```
///
/// An IPv4 client matches only IPv4 networks, also if it connects to an IPv6 socket. An IPv4-mapped network, such
/// as `::ffff:10.0.0.0/120`, is an IPv4 network.
public final class ClientNetworks {
    /// Accepts every client.
    public static final ClientNetworks ANY = new ClientNetworks(List.of());

    /// The JDK also reads `10.1` and `010.0.0.1`, which other programs read differently.
    private static final Pattern SYNTAX = Pattern.compile("(?<host>(?:(?:0|[1-9][0-9]*)\\.){3}(?:0|[1-9][0-9]*)"
            + "|\\[?[0-9a-fA-F.]*:[0-9a-fA-F:.]*]?)(?:/(?<bits>[0-9]{1,3}))?");

    private static final int IPV6_BITS = 128;

    private final List<Network> networks;

    /// @param hostBits the number of bits after the prefix
    private record Network(String text, int bytes, int hostBits, BigInteger prefix) {
        boolean contains(byte[] address) {
            return address.length == bytes
                    && new BigInteger(1, address).shiftRight(hostBits).equals(prefix);
        }
    }

    private ClientNetworks(List<Network> networks) {
        this.networks = networks;
    }

    /// Parses networks of the form `ADDRESS` or `ADDRESS/BITS`. An argument may hold several, separated by commas
    /// or spaces. The bits of an address after the prefix are ignored.
    ///
    /// @throws IllegalArgumentException if there is none, or one is malformed
    public static ClientNetworks of(String... networks) {
        List<Network> parsed = Arrays.stream(networks)
                .flatMap(list -> Arrays.stream(list.strip().split("\\s*,\\s*|\\s+", -1)))
                .map(ClientNetworks::parse)
                .toList();
        if (parsed.isEmpty()) {
            throw new IllegalArgumentException("the list of allowed networks is empty: name at least one");
        }
        return new ClientNetworks(parsed);
    }

    private static Network parse(String text) {
        Matcher parts = SYNTAX.matcher(text);
        if (!parts.matches()) {
            throw malformed(text);
        }
        byte[] address;
        try {
            address = InetAddress.ofLiteral(parts.group("host")).getAddress();
        } catch (IllegalArgumentException _) {
            throw malformed(text);
        }
        int bits = address.length * Byte.SIZE;
        int written = text.contains(":") ? IPV6_BITS : bits;
        int hostBits = parts.group("bits") == null ? 0 : written - Integer.parseInt(parts.group("bits"));
        if (hostBits < 0 || hostBits > bits) {
            throw new IllegalArgumentException(
                    "'%s' is not a valid network: its prefix length must be between %d and %d"
                            .formatted(text, written - bits, written));
        }
        return new Network(text, address.length, hostBits, new BigInteger(1, address).shiftRight(hostBits));
    }

    private static IllegalArgumentException malformed(String text) {
        return new IllegalArgumentException(
                ("'%s' is not a valid network: use an IP address with an optional prefix length, as in 192.0.2.7,"
                                + " 192.0.2.0/24 or 2001:db8::/32")
                        .formatted(text));
    }

    /// Returns whether a client with this address is accepted.
    public boolean allows(InetAddress client) {
        return networks.isEmpty() || networks.stream().anyMatch(network -> network.contains(client.getAddress()));
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof ClientNetworks those && networks.equals(those.networks);
    }

    @Override
    public int hashCode() {
        return networks.hashCode();
    }

    /// Returns the networks as they were given, or `any`.
    @Override
    public String toString() {
        return networks.isEmpty() ? "any" : networks.stream().map(Network::text).collect(Collectors.joining(", "));
    }
}
