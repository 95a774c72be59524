package dev.lockstep.nbd.client;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Dialer;
import dev.lockstep.nbd.HeaderStyle;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.tls.ClientTls;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The connection options of a client.
///
/// @param uri the server's address and the export name; also identifies the device in errors
/// @param connections the number of connections to open if the server advertises multi-conn; otherwise one is
///     opened
/// @param maxInFlight the maximum number of unanswered requests on one connection; further requests wait
/// @param headers the newest header style to request
/// @param contexts the metadata contexts to request in addition to `base:allocation`
/// @param allocation the context that supplies extents: one of `contexts`, or `base:allocation`
/// @param timeouts for connecting, requests and reconnects
/// @param waitersRead whether a platform thread that awaits a reply reads it from the socket itself, which avoids a
///     wake-up. Such a thread must not be interrupted, because that closes the socket
/// @param tls the TLS settings, or null without TLS
/// @param dialer opens the connections
public record RemoteOptions(
        NbdUri uri,
        int connections,
        int maxInFlight,
        HeaderStyle headers,
        List<String> contexts,
        String allocation,
        Timeouts timeouts,
        boolean waitersRead,
        @Nullable ClientTls tls,
        Dialer dialer) {

    /// No known server benefits from more than 16 connections.
    static final int CONNECTIONS_MAX = 16;

    /// A slot's number fits into the low 16 bits of a cookie, with room to spare.
    static final int IN_FLIGHT_MAX = 4096;

    /// With `base:allocation` this makes 64 contexts in one option.
    static final int CONTEXTS_MAX = 63;

    private static final int IN_FLIGHT_DEFAULT = 256;

    /// Checks the numbers.
    public RemoteOptions {
        check("connections", connections, CONNECTIONS_MAX);
        check("maxInFlight", maxInFlight, IN_FLIGHT_MAX);
        check("1 + contexts", 1 + contexts.size(), 1 + CONTEXTS_MAX);
        contexts = List.copyOf(contexts);
    }

    /// Returns the defaults for an export: one connection and the timeouts of [Timeouts#DEFAULT].
    public static RemoteOptions of(NbdUri uri) {
        return new RemoteOptions(
                uri,
                1,
                IN_FLIGHT_DEFAULT,
                HeaderStyle.EXTENDED,
                List.of(),
                NbdProtocol.META_BASE_ALLOCATION,
                Timeouts.DEFAULT,
                false,
                uri.tls() == null ? null : ClientTls.of(uri.tls()),
                Dialer.DEFAULT);
    }

    /// Returns a copy with the given number of connections.
    public RemoteOptions withConnections(int count) {
        return new RemoteOptions(
                uri, count, maxInFlight, headers, contexts, allocation, timeouts, waitersRead, tls, dialer);
    }

    /// Returns a copy with the given limit on requests in flight.
    public RemoteOptions withMaxInFlight(int count) {
        return new RemoteOptions(
                uri, connections, count, headers, contexts, allocation, timeouts, waitersRead, tls, dialer);
    }

    /// Returns a copy that requests headers no newer than `newest`.
    public RemoteOptions withHeaders(HeaderStyle newest) {
        return new RemoteOptions(
                uri, connections, maxInFlight, newest, contexts, allocation, timeouts, waitersRead, tls, dialer);
    }

    /// Returns a copy that requests the given metadata contexts.
    public RemoteOptions withContexts(List<String> names) {
        return new RemoteOptions(
                uri, connections, maxInFlight, headers, names, allocation, timeouts, waitersRead, tls, dialer);
    }

    /// Returns a copy that takes [RemoteDevice#extents] from the given context.
    public RemoteOptions withAllocation(String name) {
        return new RemoteOptions(
                uri, connections, maxInFlight, headers, List.of(name), name, timeouts, waitersRead, tls, dialer);
    }

    /// Returns a copy with the given timeouts.
    public RemoteOptions withTimeouts(Timeouts limits) {
        return new RemoteOptions(
                uri, connections, maxInFlight, headers, contexts, allocation, limits, waitersRead, tls, dialer);
    }

    /// Returns a copy with the given TLS settings, or without TLS for null. This overrides the URI.
    public RemoteOptions withTls(@Nullable ClientTls how) {
        return new RemoteOptions(
                uri, connections, maxInFlight, headers, contexts, allocation, timeouts, waitersRead, how, dialer);
    }

    /// Returns a copy with the given dialer.
    public RemoteOptions withDialer(Dialer how) {
        return new RemoteOptions(
                uri, connections, maxInFlight, headers, contexts, allocation, timeouts, waitersRead, tls, how);
    }

    /// Returns a copy with [#waitersRead] enabled. The caller's platform threads must not be interrupted.
    public RemoteOptions withWaitersRead() {
        return new RemoteOptions(
                uri, connections, maxInFlight, headers, contexts, allocation, timeouts, true, tls, dialer);
    }

    /// Returns a copy with the given connect and request deadlines.
    public RemoteOptions withDeadlines(Duration connect, Duration request) {
        return withTimeouts(new Timeouts(connect, request, timeouts.openTimeout(), timeouts.reconnectDelay()));
    }

    /// Returns a copy with the given [Timeouts#openTimeout].
    public RemoteOptions withOpenTimeout(Duration timeout) {
        return withTimeouts(new Timeouts(connectDeadline(), requestDeadline(), timeout, timeouts.reconnectDelay()));
    }

    /// Returns a copy with the given [Timeouts#reconnectDelay].
    public RemoteOptions withReconnectDelay(Duration delay) {
        return withTimeouts(new Timeouts(connectDeadline(), requestDeadline(), timeouts.openTimeout(), delay));
    }

    /// Where the server listens.
    public Address address() {
        return uri.address();
    }

    /// The export's name; empty for the server's default one.
    public String export() {
        return uri.export();
    }

    /// See [Timeouts#connectDeadline].
    public Duration connectDeadline() {
        return timeouts.connectDeadline();
    }

    /// See [Timeouts#requestDeadline].
    public Duration requestDeadline() {
        return timeouts.requestDeadline();
    }

    private static void check(String name, int value, int max) {
        if (value < 1 || value > max) {
            throw new IllegalArgumentException("%s is %d, not between 1 and %d".formatted(name, value, max));
        }
    }
}
