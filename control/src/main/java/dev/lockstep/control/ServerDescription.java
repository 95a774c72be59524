package dev.lockstep.control;

import java.io.IOException;
import java.util.function.ToIntFunction;
import org.jspecify.annotations.Nullable;

/// An NBD server as `--nbd-server` takes it. `nbd-server-start` takes the same, but that what an
/// address consists of is in its member `data`.
///
/// @param addr where it listens
public record ServerDescription(
        @Argument("Where it listens.") Where addr,

        @Argument("Speak TLS with these credentials.") @Nullable
        String tlsCreds,

        @Argument("Let in only clients that this authorization allows.") @Nullable
        String tlsAuthz,

        @Argument(value = "Clients at a time, 0 for any number.", otherwise = "0")
        long maxConnections,

        @Argument(value = "How long a client may take to choose an export, 0 for no limit.", otherwise = "10")
        long handshakeMaxSeconds) {
    /// The kinds of addresses.
    enum Kind {
        INET,
        UNIX,
        FD
    }

    /// An address. Which members have to be there depends on its kind.
    record Where(
            @Argument("What the other members say.") Kind type,

            @Argument("With `unix`: the socket's file.") @Nullable
            String path,

            @Argument("With `inet`: the host's name or address.") @Nullable
            String host,

            @Argument("With `inet`: the port, 0 for a free one.") @Nullable
            String port,

            @Argument("With `fd`: a socket that listens, by its number or the name that getfd gave it.") @Nullable
            String str,

            @Argument("With `inet`: the last port to try, where the first is taken.") @Nullable
            Long to,

            @Argument("With `inet`: whether to take an IPv4 address; either unless one is said.") @Nullable
            Boolean ipv4,

            @Argument("With `inet`: the same for IPv6.") @Nullable
            Boolean ipv6,

            @Argument("With `inet`: whether the host is an address, and no name is looked up.") @Nullable
            Boolean numeric) {
        /// The addresses of a kind other than `fd`.
        ListeningPlaces places() throws IOException {
            return switch (type) {
                case UNIX -> ListeningPlaces.unix(given("path", path));
                case INET ->
                    ListeningPlaces.tcp(
                            given("host", host), number("port", port), to, ipv4, ipv6, Boolean.TRUE.equals(numeric));
                case FD -> throw new IllegalArgumentException("Parameter 'addr.type' is fd");
            };
        }

        /// The number of the socket that was handed in, or -1 for another kind.
        ///
        /// @param named finds what `getfd` took, or gives -1
        int descriptor(ToIntFunction<String> named) {
            if (type != Kind.FD) {
                return -1;
            }
            int found = named.applyAsInt(given("str", str));
            return found < 0 ? number("str", str) : found;
        }

        private static String given(String name, @Nullable String value) {
            if (value == null) {
                throw new IllegalArgumentException("Parameter 'addr.%s' is missing".formatted(name));
            }
            return value;
        }

        private static int number(String name, @Nullable String value) {
            try {
                return Integer.parseInt(given(name, value));
            } catch (NumberFormatException e) {
                throw new IllegalArgumentException(
                        "Parameter 'addr.%s' is '%s': write a number".formatted(name, value), e);
            }
        }
    }

    /// The same as `nbd-server-start` takes it.
    record Legacy(
            @Argument("Where it listens.") LegacyWhere addr,

            @Argument("Speak TLS with these credentials.") @Nullable
            String tlsCreds,

            @Argument("Let in only clients that this authorization allows.") @Nullable
            String tlsAuthz,

            @Argument(value = "Clients at a time, 0 for any number.", otherwise = "0")
            long maxConnections,

            @Argument(value = "How long a client may take to choose an export, 0 for no limit.", otherwise = "10")
            long handshakeMaxSeconds) {
        ServerDescription description() {
            Data data = addr.data();
            return new ServerDescription(
                    new Where(
                            addr.type(),
                            data.path(),
                            data.host(),
                            data.port(),
                            data.str(),
                            data.to(),
                            data.ipv4(),
                            data.ipv6(),
                            data.numeric()),
                    tlsCreds,
                    tlsAuthz,
                    maxConnections,
                    handshakeMaxSeconds);
        }
    }

    /// An address whose members depend on its kind.
    record LegacyWhere(
            @Argument("What `data` says.") Kind type,
            @Argument("The address.") Data data) {}

    /// What an address consists of.
    record Data(
            @Argument("With `unix`: the socket's file.") @Nullable
            String path,

            @Argument("With `inet`: the host's name or address.") @Nullable
            String host,

            @Argument("With `inet`: the port, 0 for a free one.") @Nullable
            String port,

            @Argument("With `fd`: a socket that listens, by its number or the name that getfd gave it.") @Nullable
            String str,

            @Argument("With `inet`: the last port to try, where the first is taken.") @Nullable
            Long to,

            @Argument("With `inet`: whether to take an IPv4 address; either unless one is said.") @Nullable
            Boolean ipv4,

            @Argument("With `inet`: the same for IPv6.") @Nullable
            Boolean ipv6,

            @Argument("With `inet`: whether the host is an address, and no name is looked up.") @Nullable
            Boolean numeric) {}
}
