package dev.lockstep.nbd.client;

import java.time.Duration;

/// The timeouts of a client.
///
/// @param connectDeadline the limit for each connection attempt; if requests have a deadline, it also limits the
///     handshake
/// @param requestDeadline how long the oldest request may be unanswered before the server is considered dead; a zero,
///     discard or status request gets this time for each GiB. Zero means no limit while the server's host is alive
/// @param openTimeout how long opening retries after a failure; zero for a single attempt
/// @param reconnectDelay how long requests wait for a reconnect; zero disables reconnects
public record Timeouts(
        Duration connectDeadline, Duration requestDeadline, Duration openTimeout, Duration reconnectDelay) {

    /// 10 s to connect, no request deadline, no retries and no reconnects.
    public static final Timeouts DEFAULT =
            new Timeouts(Duration.ofSeconds(10), Duration.ZERO, Duration.ZERO, Duration.ZERO);

    /// Checks the durations.
    public Timeouts {
        if (!connectDeadline.isPositive()) {
            throw new IllegalArgumentException("a deadline must be positive");
        }
        if (requestDeadline.isNegative() || openTimeout.isNegative() || reconnectDelay.isNegative()) {
            throw new IllegalArgumentException("a timeout must not be negative");
        }
    }

    /// Returns the time limit for the handshake, or zero for none.
    Duration handshakeDeadline() {
        return requestDeadline.isZero() ? Duration.ZERO : connectDeadline;
    }
}
