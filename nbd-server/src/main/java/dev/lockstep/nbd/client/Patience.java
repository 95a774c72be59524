package dev.lockstep.nbd.client;

import java.time.Duration;

/// How long to wait for a server.
///
/// @param connectDeadline how long connecting may take, each time; where requests have a deadline,
///     the handshake has this time too
/// @param requestDeadline how long a request may be unanswered before the server counts as dead;
///     a zero, discard or status request of more than a GiB has this time for each GiB. Zero waits
///     for as long as the server's host is there
/// @param openTimeout how long opening goes on trying while it fails; zero to try once
/// @param reconnectDelay how long requests wait for a lost connection to come back; zero never to
///     connect again
public record Patience(
        Duration connectDeadline, Duration requestDeadline, Duration openTimeout, Duration reconnectDelay) {

    /// 10 s to connect, all the time that it needs for a server that is there, no second attempt.
    public static final Patience DEFAULT =
            new Patience(Duration.ofSeconds(10), Duration.ZERO, Duration.ZERO, Duration.ZERO);

    /// Checks the durations.
    public Patience {
        if (!connectDeadline.isPositive()) {
            throw new IllegalArgumentException("a deadline must be positive");
        }
        if (requestDeadline.isNegative() || openTimeout.isNegative() || reconnectDelay.isNegative()) {
            throw new IllegalArgumentException("a timeout must not be negative");
        }
    }

    /// How long the handshake may take; zero for as long as the server needs.
    Duration handshakeDeadline() {
        return requestDeadline.isZero() ? Duration.ZERO : connectDeadline;
    }
}
