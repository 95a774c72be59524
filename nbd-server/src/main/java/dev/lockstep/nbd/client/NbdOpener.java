package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HexFormat;
import java.util.function.Function;
import java.util.function.ToIntFunction;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The driver `nbd`, which opens a server's export with QEMU's options.
///
/// | option | meaning |
/// |---|---|
/// | `server.type` | `inet`, `unix` or `fd`; optional |
/// | `server.host`, `server.port` | the address of an inet server; the default port is 10809 |
/// | `server.ipv4`, `server.ipv6` | on or off: the address families to try; both by default |
/// | `server.numeric` | on: the host is an IP address and is not resolved |
/// | `server.keep-alive` | off: disables the detection of a dead host |
/// | `server.to` | the last port of a listening range; ignored by a client |
/// | `server.path` | the socket of a unix server |
/// | `server.str` | for `fd`: the name or number of a connected socket |
/// | `export` | the export name; empty by default |
/// | `tls-creds` | the ID of a credentials object; makes TLS mandatory |
/// | `tls-hostname` | the name to expect in the server's certificate |
/// | `x-tls-key` | a one-time pre-shared key in hexadecimal, instead of `tls-creds` (not in QEMU) |
/// | `x-dirty-bitmap` | the context that supplies extents instead of `base:allocation` |
/// | `open-timeout` | seconds for which the first connection is retried |
/// | `reconnect-delay` | seconds for which requests wait for a reconnect |
/// | `connections` | the number of connections to a multi-conn server (not in QEMU) |
/// | `uri` | replaces `server`, `export` and `tls-*` (not in QEMU) |
///
/// `host`, `port` and `path` are also accepted without `server.`.
///
/// @param credentials looks up TLS credentials by ID, or returns null
/// @param preset applies the program's defaults, which the options override. Its reconnect delay applies only to
///     read-only nodes, which have no writes to lose
public record NbdOpener(Function<String, @Nullable TlsCredentials> credentials, UnaryOperator<RemoteOptions> preset)
        implements Opener {
    private static final int PORT_MAX = 65535;

    /// The longest timeout: one day.
    private static final long SECONDS_MAX = 86_400;

    /// How long the requests of a read-only node wait for a server that restarts.
    private static final Duration READ_ONLY_RECONNECT_DELAY = Duration.ofSeconds(10);

    private enum Type {
        INET,
        UNIX,
        FD
    }

    /// With one connection to each server.
    public NbdOpener(Function<String, @Nullable TlsCredentials> credentials) {
        this(credentials, server -> server.withReconnectDelay(READ_ONLY_RECONNECT_DELAY));
    }

    @Override
    public Opening read(NodeOptions options) throws BlockException {
        return read(options, _ -> -1);
    }

    /// Returns this driver with support for sockets that were passed by name.
    ///
    /// @param named hands over the descriptor of a name, or returns -1
    public Opener withDescriptors(ToIntFunction<String> named) {
        return options -> read(options, named);
    }

    private Opening read(NodeOptions options, ToIntFunction<String> named) throws BlockException {
        OptionReader server = options.has("server") && !options.has("uri") ? options.group("server") : options;
        RemoteOptions usual = preset.apply(options.has("uri") ? byUri(options) : byServer(options, server));
        Duration asked = seconds(options, "reconnect-delay");
        // Only a single connection can repeat its unflushed writes.
        int connections = asked.isZero() || options.common().readOnly() ? usual.connections() : 1;
        RemoteOptions remote = usual.withConnections(
                        (int) options.number("connections", 1, RemoteOptions.CONNECTIONS_MAX, connections))
                .withOpenTimeout(seconds(options, "open-timeout"))
                .withReconnectDelay(asked);
        String context = options.textOrNull("x-dirty-bitmap");
        RemoteOptions complete = context == null ? remote : remote.withAllocation(context);
        if (options.has("uri") || type(server) != Type.FD) {
            // A quorum does not wait for a child, and reconnects it itself.
            boolean reconnectsAnyway = options.common().readOnly() && !options.isInQuorum() && asked.isZero();
            Duration delay = options.has("reconnect-delay")
                    ? Duration.ofNanos(1)
                    : usual.timeouts().reconnectDelay();
            return Opening.at(
                    complete.uri().format(),
                    () -> (reconnectsAnyway
                                    ? RemoteDevice.openToRead(complete.withReconnectDelay(delay))
                                    : RemoteDevice.open(complete))
                            .asNode());
        }
        if (!complete.timeouts().reconnectDelay().isZero()
                || !complete.timeouts().openTimeout().isZero()
                || (options.has("connections") && complete.connections() > 1)) {
            throw options.invalid(
                    "a socket passed as a descriptor cannot be connected again: remove reconnect-delay, open-timeout and connections");
        }
        String name = server.text("str");
        return () -> openDescriptor(name, named.applyAsInt(name), complete.withConnections(1));
    }

    /// @param taken the descriptor of that name, which is closed here; -1 if the name is a number
    private static RemoteDevice openDescriptor(String name, int taken, RemoteOptions remote) throws BlockException {
        if (taken < 0 && !name.matches("[0-9]{1,9}")) {
            throw new BlockException(
                    BlockException.Kind.INVALID, "File descriptor named '%s' has not been found".formatted(name));
        }
        try {
            return ConnectedSocket.open(taken < 0 ? Integer.parseInt(name) : taken, remote)
                    .asNode();
        } finally {
            if (taken >= 0) {
                int _ = Libc.call("close", taken);
            }
        }
    }

    private static RemoteOptions byUri(NodeOptions options) throws BlockException {
        try {
            return RemoteOptions.of(NbdUri.parse(options.text("uri")));
        } catch (IllegalArgumentException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
    }

    private RemoteOptions byServer(NodeOptions options, OptionReader server) throws BlockException {
        String export = options.textOrNull("export");
        String id = options.textOrNull("tls-creds");
        String hostname = options.textOrNull("tls-hostname");
        String key = options.textOrNull("x-tls-key");
        if (key != null && (id != null || !key.matches("(\\p{XDigit}{2}){16,64}"))) {
            throw options.invalid("'%s' takes 16 to 64 bytes in hexadecimal, and excludes 'tls-creds'"
                    .formatted(options.whole("x-tls-key")));
        }
        if (id == null && hostname != null && !hostname.isEmpty()) {
            throw options.invalid("'%s' needs 'tls-creds': without it the connection is not encrypted"
                    .formatted(options.whole("tls-hostname")));
        }
        try {
            RemoteOptions remote = RemoteOptions.of(new NbdUri(address(server), export == null ? "" : export));
            RemoteOptions dialled = remote.withDialer(dialer(server));
            if (key != null) {
                return dialled.withTls(ClientTls.required(
                        TlsCredentials.pskKey(HexFormat.of().parseHex(key), TlsCredentials.Endpoint.CLIENT)));
            }
            return id == null ? dialled : dialled.withTls(tls(options, id).withHostname(hostname));
        } catch (IllegalArgumentException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
    }

    private ClientTls tls(NodeOptions options, String id) throws BlockException {
        TlsCredentials found = credentials.apply(id);
        if (found == null) {
            throw options.invalid("there are no TLS credentials '%s'".formatted(id));
        }
        return ClientTls.required(found);
    }

    private static Type type(OptionReader server) throws BlockException {
        return server.choice("type", Type.class, server.has("path") ? Type.UNIX : Type.INET);
    }

    private static Address address(OptionReader server) throws BlockException {
        return switch (type(server)) {
            // Only names the socket in messages. A connection to this path always fails.
            case FD -> new Address.Unix(Path.of("/dev/fd", server.text("str").replace('/', '_')));
            case UNIX -> new Address.Unix(Path.of(server.text("path")));
            case INET -> inet(server);
        };
    }

    private static Address inet(OptionReader server) throws BlockException {
        String host = server.text("host");
        long port = server.number("port", 1, PORT_MAX, NbdProtocol.DEFAULT_PORT);
        long _ = server.number("to", port, PORT_MAX, port);
        if (server.bool("numeric", false) && !IpFamilies.isLiteral(host)) {
            throw server.invalid("'%s' is a host name, but numeric requires an IP address".formatted(host));
        }
        return new Address.Tcp(host, (int) port);
    }

    /// As in QEMU, enabling one address family disables the other unless that is also enabled.
    private static Dialer dialer(OptionReader server) throws BlockException {
        boolean ipv4 = server.bool("ipv4", false);
        boolean ipv6 = server.bool("ipv6", false);
        Dialer dialer = new Dialer(
                server.has("ipv4") ? ipv4 : !ipv6, server.has("ipv6") ? ipv6 : !ipv4, server.bool("keep-alive", true));
        if (!dialer.ipv4() && !dialer.ipv6()) {
            throw server.invalid("'%s' and ipv6 cannot both be off".formatted(server.whole("ipv4")));
        }
        return dialer;
    }

    private static Duration seconds(NodeOptions options, String key) throws BlockException {
        return Duration.ofSeconds(options.number(key, 0, SECONDS_MAX, 0));
    }
}
