package dev.lockstep.control;

import java.io.IOException;
import java.util.function.ToIntFunction;
import org.jspecify.annotations.Nullable;

/// An NBD server as `--nbd-server` takes it. `nbd-server-start` takes the same, but that what an
/// address consists of is in its member `data`.
///
/// @param addr where it listens
public record ServerDescription(
        @Argument("The address to listen on.") Where addr,

        @Argument("The ID of the TLS credentials. Makes TLS mandatory.") @Nullable
        String tlsCreds,

        @Argument("The ID of an authorization object that clients must pass.") @Nullable
        String tlsAuthz,

        @Argument(value = "The maximum number of clients; 0 for no limit.", otherwise = "0")
        long maxConnections,

        @Argument(value = "The time limit for a client's handshake; 0 for no limit.", otherwise = "10")
        long handshakeMaxSeconds) {
    /// The kinds of addresses.
    enum Kind {
        INET,
        UNIX,
        FD
    }

    /// An address. Which members have to be there depends on its kind.
    record Where(
            @Argument("The address type.") Kind type,

            @Argument("For `unix`: the socket path.") @Nullable
            String path,

            @Argument("For `inet`: the host name or IP address.") @Nullable
            String host,

            @Argument("For `inet`: the port; 0 selects a free one.") @Nullable
            String port,

            @Argument("For `fd`: a listening socket, by descriptor number or getfd name.") @Nullable
            String str,

            @Argument("For `inet`: the last port to try if `port` is in use.") @Nullable
            Long to,

            @Argument("For `inet`: whether to use IPv4. Default: either family.") @Nullable
            Boolean ipv4,

            @Argument("For `inet`: whether to use IPv6. Default: either family.") @Nullable
            Boolean ipv6,

            @Argument("For `inet`: whether `host` is an IP address, which is not resolved.") @Nullable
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
            @Argument("The address to listen on.") LegacyWhere addr,

            @Argument("The ID of the TLS credentials. Makes TLS mandatory.") @Nullable
            String tlsCreds,

            @Argument("The ID of an authorization object that clients must pass.") @Nullable
            String tlsAuthz,

            @Argument(value = "The maximum number of clients; 0 for no limit.", otherwise = "0")
            long maxConnections,

            @Argument(value = "The time limit for a client's handshake; 0 for no limit.", otherwise = "10")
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
            @Argument("The address type.") Kind type,
            @Argument("The address.") Data data) {}

    /// What an address consists of.
    record Data(
            @Argument("For `unix`: the socket path.") @Nullable
            String path,

            @Argument("For `inet`: the host name or IP address.") @Nullable
            String host,

            @Argument("For `inet`: the port; 0 selects a free one.") @Nullable
            String port,

            @Argument("For `fd`: a listening socket, by descriptor number or getfd name.") @Nullable
            String str,

            @Argument("For `inet`: the last port to try if `port` is in use.") @Nullable
            Long to,

            @Argument("For `inet`: whether to use IPv4. Default: either family.") @Nullable
            Boolean ipv4,

            @Argument("For `inet`: whether to use IPv6. Default: either family.") @Nullable
            Boolean ipv6,

            @Argument("For `inet`: whether `host` is an IP address, which is not resolved.") @Nullable
            Boolean numeric) {}
}
