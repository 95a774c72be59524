package dev.lockstep.colo.vm;

import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.runtime.Backoff;
import java.time.Duration;
import java.util.Optional;

/// When a guest is booted or protected again.
///
/// @param untilNanos the end of the delay, by [System#nanoTime]
/// @param session if present, the delay ends with this session of the pair
/// @param grown the last delay of a series of failures that each cost a copy of the memory; zero if there is none
record RetryTime(long untilNanos, Optional<Nonce> session, Duration grown) {
    /// The longest delay. A protection that has lasted this long also ends a series of failures.
    static final Duration MAX = Duration.ofMinutes(10);

    /// Returns a retry time without a delay and without earlier failures.
    static RetryTime none(long nanos) {
        return new RetryTime(nanos, Optional.empty(), Duration.ZERO);
    }

    /// Returns the retry time after a failure that has cost the guest nothing.
    RetryTime fixed(long nanos, Duration delay, Optional<Nonce> failedSession) {
        return new RetryTime(nanos + delay.toNanos(), failedSession, grown);
    }

    /// Returns the retry time after a failure that has cost a copy of the memory. It outlasts the session, because
    /// the copy may be what has ended that.
    ///
    /// @param lasted for how long the guest was protected
    RetryTime doubled(long nanos, Duration least, Duration lasted) {
        Duration delay = Backoff.after(lasted.compareTo(MAX) < 0 ? grown : Duration.ZERO, least, MAX);
        return new RetryTime(nanos + delay.toNanos(), Optional.empty(), delay);
    }

    /// Returns what is left of the delay.
    Duration remaining(long nanos, Optional<Nonce> currentSession) {
        boolean applies = session.isEmpty() || session.equals(currentSession);
        return Duration.ofNanos(applies ? Math.max(0, untilNanos - nanos) : 0);
    }
}
