package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.open.NodeOptions;
import dev.lockstep.block.open.Opener;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.net.InetAddress;
import java.nio.file.Path;
import java.time.Duration;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// The driver `nbd`: an export of a server, with the options of QEMU's.
///
///     server.type             inet or unix; may be left out
///     server.host, .port      where an inet server listens (port 10809 unless given)
///     server.ipv4, .ipv6      on or off: which addresses of the host are tried; both unless given
///     server.numeric          on: the host is an address, and no name is looked up
///     server.keep-alive       off: not to notice that the server's host is gone
///     server.to               the last port of a range to listen on; nothing to who connects
///     server.path             where a unix server listens
///     export                  its name; empty unless given
///     tls-creds               the name of credentials that the program knows: TLS or nothing
///     tls-hostname            what the server's certificate is made out to
///     x-dirty-bitmap          the metadata context that extents are taken from, as
///                             qemu:dirty-bitmap:NAME, instead of base:allocation
///     open-timeout            seconds to go on trying to connect at first
///     reconnect-delay         seconds for which requests wait for a lost connection
///     connections             how many to open to a server that allows several: ours alone
///     uri                     in place of server, export and tls-: ours alone
///
/// `host`, `port` and `path` without `server.` are understood too.
///
/// @param credentials finds TLS credentials by name, or null
/// @param preset what the program wants of every connection unless the options say otherwise
public record NbdOpener(Function<String, @Nullable TlsCredentials> credentials, UnaryOperator<RemoteOptions> preset)
        implements Opener {
    private static final int PORT_MAX = 65535;

    /// A day is as good as forever.
    private static final long SECONDS_MAX = 86_400;

    private enum Type {
        INET,
        UNIX
    }

    /// With one connection to each server.
    public NbdOpener(Function<String, @Nullable TlsCredentials> credentials) {
        this(credentials, UnaryOperator.identity());
    }

    @Override
    public Opening read(NodeOptions options) throws BlockException {
        RemoteOptions usual = preset.apply(options.has("uri") ? byUri(options) : byServer(options));
        RemoteOptions remote = usual.withConnections(
                        (int) options.number("connections", 1, RemoteOptions.CONNECTIONS_MAX, usual.connections()))
                .withOpenTimeout(seconds(options, "open-timeout"))
                .withReconnectDelay(seconds(options, "reconnect-delay"));
        String context = options.textOrNull("x-dirty-bitmap");
        RemoteOptions told = context == null ? remote : remote.withAllocation(context);
        return () -> RemoteDevice.open(told);
    }

    private static RemoteOptions byUri(NodeOptions options) throws BlockException {
        try {
            return RemoteOptions.of(NbdUri.parse(options.text("uri")));
        } catch (IllegalArgumentException e) {
            throw options.invalid(String.valueOf(e.getMessage()));
        }
    }

    private RemoteOptions byServer(NodeOptions options) throws BlockException {
        OptionReader server = options.has("server") ? options.group("server") : options;
        String export = options.textOrNull("export");
        String id = options.textOrNull("tls-creds");
        String hostname = options.textOrNull("tls-hostname");
        try {
            RemoteOptions remote = RemoteOptions.of(new NbdUri(address(server), export == null ? "" : export));
            RemoteOptions dialled = remote.withDialer(dialer(server));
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

    private static Address address(OptionReader server) throws BlockException {
        Type type = server.choice("type", Type.class, server.has("path") ? Type.UNIX : Type.INET);
        return switch (type) {
            case UNIX -> new Address.Unix(Path.of(server.text("path")));
            case INET -> inet(server);
        };
    }

    private static Address inet(OptionReader server) throws BlockException {
        String host = server.text("host");
        long port = server.number("port", 1, PORT_MAX, NbdProtocol.DEFAULT_PORT);
        long _ = server.number("to", port, PORT_MAX, port);
        if (server.truth("numeric", false) && !isLiteral(host)) {
            throw server.invalid("'%s' is a host name, but numeric requires an IP address".formatted(host));
        }
        return new Address.Tcp(host, (int) port);
    }

    private static boolean isLiteral(String host) {
        try {
            InetAddress _ = InetAddress.ofLiteral(host);
            return true;
        } catch (IllegalArgumentException _) {
            return false;
        }
    }

    /// As in QEMU, to want one family is not to want the other, unless that is wanted too.
    private static Dialer dialer(OptionReader server) throws BlockException {
        boolean ipv4 = server.truth("ipv4", false);
        boolean ipv6 = server.truth("ipv6", false);
        Dialer dialer = new Dialer(
                server.has("ipv4") ? ipv4 : !ipv6, server.has("ipv6") ? ipv6 : !ipv4, server.truth("keep-alive", true));
        if (!dialer.ipv4() && !dialer.ipv6()) {
            throw server.invalid("'%s' and ipv6 cannot both be off".formatted(server.whole("ipv4")));
        }
        return dialer;
    }

    private static Duration seconds(NodeOptions options, String key) throws BlockException {
        return Duration.ofSeconds(options.number(key, 0, SECONDS_MAX, 0));
    }
}
