package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Nonce;
import java.time.Duration;
import java.util.Optional;

/// The delay before a guest is booted or protected again.
///
/// @param untilNanos the end of the delay, by [System#nanoTime]
/// @param session if present, the delay ends with this session of the pair
/// @param grown the last delay of a series of failures that each cost a copy of the memory; zero if there is none
record Backoff(long untilNanos, Optional<Nonce> session, Duration grown) {
    /// The longest delay. A protection that has lasted this long also ends a series of failures.
    static final Duration MAX = Duration.ofMinutes(10);

    /// Returns a back-off without a delay and without earlier failures.
    static Backoff none(long nanos) {
        return new Backoff(nanos, Optional.empty(), Duration.ZERO);
    }

    /// Returns the back-off after a failure that has cost the guest nothing.
    Backoff fixed(long nanos, Duration delay, Optional<Nonce> failedSession) {
        return new Backoff(nanos + delay.toNanos(), failedSession, grown);
    }

    /// Returns the back-off after a failure that has cost a copy of the memory. It outlasts the session, because
    /// the copy may be what has ended that.
    ///
    /// @param lasted for how long the guest was protected
    Backoff doubled(long nanos, Duration least, Duration lasted) {
        long last = lasted.compareTo(MAX) < 0 ? grown.toNanos() : 0;
        Duration delay = Duration.ofNanos(Math.clamp(2 * last, least.toNanos(), MAX.toNanos()));
        return new Backoff(nanos + delay.toNanos(), Optional.empty(), delay);
    }

    /// Returns what is left of the delay.
    Duration remaining(long nanos, Optional<Nonce> currentSession) {
        boolean applies = session.isEmpty() || session.equals(currentSession);
        return Duration.ofNanos(applies ? Math.max(0, untilNanos - nanos) : 0);
    }
}
