package dev.lockstep.cli.nbd;

import static java.util.Objects.requireNonNull;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.EndSignals;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.cli.server.StandardStreams;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.IpFamilies;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.server.ClientNetworks;
import dev.lockstep.nbd.server.InheritedSockets;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The address and connection options of `lockstep nbd`. Also starts the listeners.
final class NbdListening {
    private static final int PORT_DEFAULT = 10809;
    private static final Duration FOREVER = Duration.ofDays(36_500);

    @Option(
            names = {"-k", "--socket"},
            paramLabel = "SOCKET",
            description = "Listen on this Unix socket instead of TCP.")
    private @Nullable Path socket;

    @Option(
            names = {"-b", "--bind"},
            paramLabel = "ADDR",
            description =
                    "Listen on this address, or on all addresses of this name or of '*', and admit every client there."
                            + " Default: admit only this user and root on this host.")
    private @Nullable String host;

    @Option(
            names = {"-p", "--port"},
            paramLabel = "PORT",
            description = "Listen on this TCP port; 0 chooses a free one. Default: 10809.")
    private @Nullable Integer port;

    @Option(
            names = "--listen",
            paramLabel = "ADDRESS",
            description = "Also listen on unix:PATH, HOST:PORT or [IPV6]:PORT. May be repeated. Without -k, -b and -p "
                    + "it replaces the default address.")
    private List<Address> more = new ArrayList<>();

    @Option(
            names = "--allow-from",
            paramLabel = "NETWORK",
            description = "Admit all TCP clients from this ADDRESS or ADDRESS/BITS, and no others. May be repeated.")
    private List<String> allowed = new ArrayList<>();

    @Option(
            names = "--stdio",
            description =
                    "Serve one client on standard input and output (a socket or pipes), and exit when it disconnects.")
    private boolean stdio;

    @Option(
            names = {"-e", "--shared"},
            paramLabel = "NUM",
            description = "The maximum number of simultaneous clients, or 0 for no limit. Further clients wait. "
                    + "Default: 1, or no limit with --run.")
    private @Nullable Integer shared;

    @Option(
            names = {"-t", "--persistent"},
            description = "Keep running after the last client disconnects.")
    private boolean persistent;

    @Option(
            names = "--handshake-limit",
            paramLabel = "SECONDS",
            description = "Disconnect a client that has not completed the handshake within this time; 0 disables the "
                    + "limit. Default: 10.")
    private int handshakeSeconds = (int) NbdProtocol.HANDSHAKE_DEADLINE.toSeconds();

    @Mixin
    private SocketAccess access = new SocketAccess();

    /// The descriptors of sockets that were inherited through socket activation.
    private final List<Integer> activated = InheritedSockets.activated(System.getenv());

    /// Returns the address for `-L`, from `-k`, `-b` and `-p` as in QEMU's tools.
    Address client(String anyHost) {
        return socket != null ? new Address.Unix(socket) : tcp(anyHost);
    }

    /// Rejects invalid combinations of options before anything is opened.
    void check() throws IOException {
        if (shared != null && shared < 0) {
            throw new UsageError("-e must be 0 or more, not %d".formatted(shared));
        }
        if (handshakeSeconds < 0) {
            throw new UsageError("--handshake-limit must be 0 or more, not %d".formatted(handshakeSeconds));
        }
        boolean named = isNamed();
        if (stdio && (named || isActivated())) {
            throw new UsageError("--stdio cannot be used with an address or socket activation: omit the address");
        }
        if (isActivated() && named) {
            throw new UsageError(
                    "socket activation (LISTEN_FDS) provides the listening sockets: omit every address option");
        }
        if (!allowed.isEmpty() && !hasTcp()) {
            throw new UsageError(
                    "--allow-from applies to TCP clients, and this server has no TCP socket: omit it, or serve over TCP");
        }
        ClientNetworks _ = allowedClients();
        access.check(addresses().stream().anyMatch(Address.Unix.class::isInstance));
    }

    /// A relay in front of a pipe or a Unix socket hides the client's address.
    private boolean hasTcp() throws IOException {
        if (stdio) {
            return StandardStreams.isTcp();
        }
        for (int fd : activated) {
            if (!InheritedSockets.isUnix(fd)) {
                return true;
            }
        }
        return !isActivated() && addresses().stream().anyMatch(Address.Tcp.class::isInstance);
    }

    private ClientNetworks allowedClients() {
        try {
            return allowed.isEmpty() ? ClientNetworks.ANY : ClientNetworks.of(allowed.toArray(String[]::new));
        } catch (IllegalArgumentException e) {
            throw new UsageError("--allow-from: " + e.getMessage());
        }
    }

    /// Whether the command line has an address.
    boolean isNamed() {
        return socket != null || host != null || port != null || !more.isEmpty();
    }

    /// Whether the process was started by socket activation.
    boolean isActivated() {
        return !activated.isEmpty();
    }

    /// Whether it serves standard input.
    boolean isStdio() {
        return stdio;
    }

    /// Whether the server keeps running after its last client has gone.
    boolean isPersistent() {
        return persistent && !stdio;
    }

    /// Has the effect of `-t`.
    void setPersistent() {
        persistent = true;
    }

    /// Sets the Unix socket to listen on, unless `-k` has set another.
    void useSocket(Path otherwise) {
        if (socket == null) {
            socket = otherwise;
        }
    }

    /// The Unix socket that is listened on.
    ///
    /// @throws IllegalStateException if there is none
    Path unixSocket() {
        return Optional.ofNullable(socket).orElseThrow(IllegalStateException::new);
    }

    /// On SIGQUIT, moves the `-k` socket aside and restores it when the result is closed, after the server.
    /// qemu-nbd leaves the socket behind in that case, and callers expect to remove it themselves.
    @Nullable
    Closeable keepSocketFile() {
        Path file = socket;
        if (file == null || !EndSignals.isQuit()) {
            return null;
        }
        Path second = file.resolveSibling(file.getFileName() + ".quit");
        try {
            Files.move(file, second);
            return () -> Files.move(second, file);
        } catch (IOException _) {
            // The socket was already removed.
            return null;
        }
    }

    /// Returns the server options that concern connections.
    ///
    /// @param clients the connection limit if `-e` was not given; 0 for no limit
    ServerOptions options(int clients) {
        int limit = shared == null ? clients : shared;
        return ServerOptions.DEFAULT
                .withAllowedClients(allowedClients())
                .withSpin(ServerOptions.SPIN_ALONE)
                .withMaxConnections(limit == 0 ? ServerOptions.CONNECTIONS_DEFAULT : limit)
                .withHandshakeDeadline(handshakeSeconds == 0 ? FOREVER : Duration.ofSeconds(handshakeSeconds));
    }

    /// Starts listening, and returns the export's URIs. There are none for inherited sockets.
    List<NbdUri> listen(NbdServer server, String export, boolean tls) throws IOException {
        for (int fd : activated) {
            Address _ = server.adopt(fd);
        }
        List<Address> bound = new ArrayList<>();
        if (!isActivated() && !stdio) {
            for (Address address : addresses()) {
                boolean isExplicit = socket != null || hasHost() || more.contains(address);
                bound.add(server.listen(address, IpFamilies.BOTH, isExplicit));
            }
        }
        access.applyTo(bound, () -> {});
        UriTls how = tls ? UriTls.DEFAULT : null;
        return bound.stream()
                .map(address -> new NbdUri(Reachable.from(address), export, how))
                .toList();
    }

    /// Blocks until the server is ready to exit.
    ///
    /// @param reconnectTime how long to wait for the last client if its connection has broken
    void awaitEnd(NbdServer server, Duration reconnectTime) throws IOException, InterruptedException {
        if (stdio) {
            StandardStreams.serve(server);
            return;
        }
        if (persistent) {
            new CountDownLatch(1).await();
        }
        server.awaitLastClient(reconnectTime);
    }

    /// As with qemu-nbd, a unix socket is chosen over a port.
    private List<Address> addresses() {
        try {
            List<Address> all = new ArrayList<>();
            if (socket != null) {
                all.add(new Address.Unix(socket));
            } else if (host != null || port != null || more.isEmpty()) {
                all.add(tcp(Address.Tcp.ANY_HOST));
            }
            all.addAll(more);
            return all;
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    private boolean hasHost() {
        return host != null && !host.isEmpty();
    }

    private Address tcp(String anyHost) {
        return new Address.Tcp(hasHost() ? requireNonNull(host) : anyHost, port == null ? PORT_DEFAULT : port);
    }
}
