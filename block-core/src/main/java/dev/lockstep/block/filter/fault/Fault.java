package dev.lockstep.block.filter.fault;

import dev.lockstep.block.BlockException.Kind;
import java.time.Duration;
import java.util.EnumSet;
import org.jspecify.annotations.Nullable;

/// An injected fault and the requests to which it applies. Start with [#error], [#delay] or [#hold] and narrow it:
/// `Fault.error(Kind.IO).on(Operation.WRITE).in(4096, 512).after(2).times(1)` fails the third write that touches
/// the ninth sector.
///
/// @param when selects the requests
/// @param delay how long each request waits first
/// @param error how each request then fails, or null if it proceeds
/// @param late whether the request is carried out before it fails, as when a reply is lost
public record Fault(Trigger when, Duration delay, @Nullable Kind error, boolean late) {

    /// A kind of request.
    public enum Operation {
        /// A blocking or non-blocking read.
        READ,
        /// A blocking or non-blocking write.
        WRITE,
        /// A zero request.
        ZERO,
        /// A discard.
        DISCARD,
        /// A flush. A FUA write counts as a write.
        FLUSH,
        /// A block status request.
        EXTENTS
    }

    /// A delay that is effectively unlimited.
    private static final Duration FOREVER = Duration.ofDays(10_000);

    /// Every request fails.
    public static Fault error(Kind kind) {
        return new Fault(Trigger.ALL, Duration.ZERO, kind, false);
    }

    /// Every request takes this much longer.
    public static Fault delay(Duration delay) {
        return new Fault(Trigger.ALL, delay, null, false);
    }

    /// Every request waits until the rule is removed.
    public static Fault hold() {
        return delay(FOREVER);
    }

    /// Returns a copy that matches only the given operations.
    public Fault on(Operation first, Operation... rest) {
        return when(when.on(EnumSet.of(first, rest)));
    }

    /// Returns a copy that matches only requests that overlap the given range.
    public Fault in(long from, long bytes) {
        return when(when.in(from, bytes));
    }

    /// Returns a copy that skips the given number of matching requests.
    public Fault after(long passed) {
        return when(when.after(passed));
    }

    /// Returns a copy that affects at most the given number of requests.
    public Fault times(long count) {
        return when(when.times(count));
    }

    /// Carries the request out and then reports the error.
    public Fault afterwards() {
        return new Fault(when, delay, error, true);
    }

    private Fault when(Trigger narrowed) {
        return new Fault(narrowed, delay, error, late);
    }
}
