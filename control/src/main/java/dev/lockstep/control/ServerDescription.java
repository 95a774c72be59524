package dev.lockstep.control;

import dev.lockstep.control.command.Argument;
import dev.lockstep.control.export.ExportServer;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.server.ClientNetworks;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.function.ToIntFunction;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The options of `--nbd-server`. `nbd-server-start` takes the same ones, with the address members
/// nested in `data`.
///
/// @param addr the address to listen on
public record ServerDescription(
        Where addr,
        @Nullable String tlsCreds,
        @Nullable String tlsAuthz,
        @Argument(otherwise = "0") long maxConnections,
        @Argument(otherwise = "10") long handshakeMaxSeconds,

        @Argument(
                "The networks from which TCP clients may connect, each ADDRESS or ADDRESS/BITS. Default: all, if the address has a host.")
        @Nullable
        List<String> allowFrom) {
    /// Starts a daemon's NBD server with these options.
    void start(ExportServer exports, UserObjects objects) throws IOException {
        ServerTls tls = tls(objects);
        long limit = maxConnections();
        long seconds = handshakeMaxSeconds();
        ServerOptions options = ServerOptions.DEFAULT
                .withHandshakeDeadline(
                        Duration.ofSeconds(seconds == 0 ? Integer.MAX_VALUE : Math.min(seconds, Integer.MAX_VALUE)))
                .withSpin(ServerOptions.SPIN_ALONE)
                .withMaxConnections(limit == 0 ? ServerOptions.CONNECTIONS_DEFAULT : Math.toIntExact(limit))
                .withAllowedClients(allowedClients())
                .withTls(tls);
        exports.start(
                options, Stream.of(tlsCreds, tlsAuthz).filter(Objects::nonNull).toList(), (server, named) -> {
                    int descriptor = addr.descriptor(named);
                    Address _ = descriptor >= 0
                            ? server.adopt(descriptor)
                            : addr.places().listen((at, families) -> server.listen(at, families, addr.isExplicit()));
                });
    }

    private ClientNetworks allowedClients() throws QmpException {
        if (allowFrom == null) {
            return ClientNetworks.ANY;
        }
        if (addr.type() == Kind.UNIX) {
            throw new QmpException("allow-from applies to TCP clients: omit it with a Unix socket");
        }
        return ClientNetworks.of(allowFrom.toArray(String[]::new));
    }

    private @Nullable ServerTls tls(UserObjects objects) throws IOException {
        if (tlsCreds == null) {
            if (tlsAuthz != null) {
                throw new QmpException("TLS authorization needs TLS credentials: add tls-creds");
            }
            return null;
        }
        TlsCredentials credentials = objects.credentials(tlsCreds);
        ServerTls tls = ServerTls.required(credentials);
        credentials.check();
        return tlsAuthz == null ? tls : tls.withAuthorization(objects.authorization(tlsAuthz));
    }

    /// The address types.
    enum Kind {
        INET,
        UNIX,
        FD
    }

    /// An address. Its type determines which members are required.
    record Where(
            Kind type,
            @Nullable String path,

            @Argument(
                    "For `inet`: the host name or IP address. If it is empty, only the daemon's user and root are admitted, unless `allow-from` is given or TLS verifies the clients.")
            @Nullable
            String host,

            @Nullable String port,
            @Nullable String str,
            @Nullable Long to,
            @Nullable Boolean ipv4,
            @Nullable Boolean ipv6,
            @Nullable Boolean numeric) {
        /// Returns the candidate addresses of a type other than `fd`.
        ListeningPlaces places() {
            return switch (type) {
                case UNIX -> ListeningPlaces.unix(given("path", path));
                case INET ->
                    ListeningPlaces.tcp(
                            given("host", host), number("port", port), to, ipv4, ipv6, Boolean.TRUE.equals(numeric));
                case FD -> throw new IllegalArgumentException("Parameter 'addr.type' is fd");
            };
        }

        /// Returns whether the address has more than a port.
        boolean isExplicit() {
            return type != Kind.INET || !given("host", host).isEmpty();
        }

        /// Returns the descriptor of an `fd` address, or -1 for another type.
        ///
        /// @param named returns the descriptor of a `getfd` name, or -1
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

    /// Arguments of `nbd-server-start`.
    record Legacy(
            LegacyWhere addr,
            @Nullable String tlsCreds,
            @Nullable String tlsAuthz,
            @Argument(otherwise = "0") long maxConnections,
            @Argument(otherwise = "10") long handshakeMaxSeconds,

            @Argument(
                    "The networks from which TCP clients may connect, each ADDRESS or ADDRESS/BITS. Default: all, if the address has a host.")
            @Nullable
            List<String> allowFrom) {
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
                    handshakeMaxSeconds,
                    allowFrom);
        }
    }

    /// QEMU's `SocketAddressLegacy`.
    record LegacyWhere(Kind type, Data data) {}

    /// The members of a legacy address.
    record Data(
            @Nullable String path,

            @Argument(
                    "For `inet`: the host name or IP address. If it is empty, only the daemon's user and root are admitted, unless `allow-from` is given or TLS verifies the clients.")
            @Nullable
            String host,

            @Nullable String port,
            @Nullable String str,
            @Nullable Long to,
            @Nullable Boolean ipv4,
            @Nullable Boolean ipv6,
            @Nullable Boolean numeric) {}
}
