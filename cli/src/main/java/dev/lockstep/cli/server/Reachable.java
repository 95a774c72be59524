package dev.lockstep.cli.server;

import dev.lockstep.nbd.Address;
import java.util.Locale;

/// Converts a listening address to one that clients can connect to.
public final class Reachable {
    public static final String ANY_IPV4 = "0.0.0.0";
    public static final String ANY_IPV6 = "::";

    private Reachable() {}

    /// Returns an address that works for a client on this host, in any working directory.
    public static Address from(Address bound) {
        return switch (bound) {
            case Address.Unix _ -> bound.absolute();
            case Address.Tcp(String host, int port) ->
                switch (host.toLowerCase(Locale.ROOT)) {
                    case ANY_IPV4, Address.Tcp.ANY_HOST -> new Address.Tcp("127.0.0.1", port);
                    case ANY_IPV6 -> new Address.Tcp("::1", port);
                    default -> bound;
                };
        };
    }
}
