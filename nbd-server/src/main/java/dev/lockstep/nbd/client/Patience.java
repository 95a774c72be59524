package dev.lockstep.nbd.client;

import java.time.Duration;

/// The timeouts of a client, with the same components as [Timeouts].
///
/// @deprecated use [Timeouts]
@Deprecated
public record Patience(
        Duration connectDeadline, Duration requestDeadline, Duration openTimeout, Duration reconnectDelay) {

    /// Equal to [Timeouts#DEFAULT].
    public static final Patience DEFAULT = of(Timeouts.DEFAULT);

    /// Checks the durations.
    public Patience {
        var _ = new Timeouts(connectDeadline, requestDeadline, openTimeout, reconnectDelay);
    }

    static Patience of(Timeouts timeouts) {
        return new Patience(
                timeouts.connectDeadline(),
                timeouts.requestDeadline(),
                timeouts.openTimeout(),
                timeouts.reconnectDelay());
    }

    Timeouts toTimeouts() {
        return new Timeouts(connectDeadline, requestDeadline, openTimeout, reconnectDelay);
    }
}
