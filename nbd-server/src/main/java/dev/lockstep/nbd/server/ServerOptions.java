package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.unix.Spinner;
import java.time.Duration;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The settings of a server, which apply to all its clients.
///
/// @param maxConnections further clients wait in the listen queue; with 1, multi-conn is not advertised
/// @param eventLoops the number of threads that serve sockets
/// @param handshakeDeadline a client that has not completed its handshake by then is disconnected
/// @param spin how long an event loop polls after its last work before it sleeps; this trades CPU time for lower
///     latency at low queue depths
/// @param degradations the protocol features to omit, for testing clients
/// @param tls the TLS settings, or null without TLS
/// @param allowedClients the networks from which TCP clients may connect
public record ServerOptions(
        int maxConnections,
        int eventLoops,
        Duration handshakeDeadline,
        Duration spin,
        Set<Degradation> degradations,
        @Nullable ServerTls tls,
        ClientNetworks allowedClients) {
    /// High enough that a thousand idle connections do not lock clients out. Each costs a file descriptor and a few
    /// KiB.
    public static final int CONNECTIONS_DEFAULT = 10_000;

    /// The polling time for a dedicated server process: 50 us.
    public static final Duration SPIN_ALONE = Spinner.DEFAULT_SPIN;

    /// One event loop, which is faster than a single client.
    public static final ServerOptions DEFAULT = new ServerOptions(
            CONNECTIONS_DEFAULT, 1, NbdProtocol.HANDSHAKE_DEADLINE, Duration.ZERO, Set.of(), null, ClientNetworks.ANY);

    /// Checks the numbers.
    public ServerOptions {
        degradations = Set.copyOf(degradations);
        if (maxConnections < 1 || eventLoops < 1) {
            throw new IllegalArgumentException("a server needs at least one connection and one event loop");
        }
    }

    /// Returns a copy with the given connection limit.
    public ServerOptions withMaxConnections(int limit) {
        return new ServerOptions(limit, eventLoops, handshakeDeadline, spin, degradations, tls, allowedClients);
    }

    /// Returns a copy with the given number of event loops.
    public ServerOptions withEventLoops(int loops) {
        return new ServerOptions(maxConnections, loops, handshakeDeadline, spin, degradations, tls, allowedClients);
    }

    /// Returns a copy with the given handshake deadline.
    public ServerOptions withHandshakeDeadline(Duration deadline) {
        return new ServerOptions(maxConnections, eventLoops, deadline, spin, degradations, tls, allowedClients);
    }

    /// Returns a copy with the given polling time.
    public ServerOptions withSpin(Duration time) {
        return new ServerOptions(
                maxConnections, eventLoops, handshakeDeadline, time, degradations, tls, allowedClients);
    }

    /// Returns a copy without the given protocol features.
    public ServerOptions without(Set<Degradation> these) {
        return new ServerOptions(maxConnections, eventLoops, handshakeDeadline, spin, these, tls, allowedClients);
    }

    /// Returns a copy with the given TLS settings, or without TLS for null.
    public ServerOptions withTls(@Nullable ServerTls how) {
        return new ServerOptions(
                maxConnections, eventLoops, handshakeDeadline, spin, degradations, how, allowedClients);
    }

    /// Returns a copy that disconnects TCP clients from other networks before the handshake.
    public ServerOptions withAllowedClients(ClientNetworks networks) {
        return new ServerOptions(maxConnections, eventLoops, handshakeDeadline, spin, degradations, tls, networks);
    }
}
