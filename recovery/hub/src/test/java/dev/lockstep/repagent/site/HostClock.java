package dev.lockstep.repagent.site;

import java.time.Duration;
import java.time.Instant;
import java.time.InstantSource;

/// The wall clock of one host. Thread-safe.
public final class HostClock implements InstantSource {
    private static final Instant START = Instant.parse("2030-01-15T12:00:00Z");

    final SiteTime time;
    private volatile Duration error = Duration.ZERO;

    HostClock(SiteTime time) {
        this.time = time;
    }

    /// Makes the clock jump, so that it is ahead of the true time by `ahead`, which may be negative or zero.
    public void setError(Duration ahead) {
        error = ahead;
    }

    @Override
    public Instant instant() {
        return START.plusNanos(time.nanos()).plus(error);
    }
}
