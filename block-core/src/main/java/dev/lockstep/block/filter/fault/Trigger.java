package dev.lockstep.block.filter.fault;

import dev.lockstep.block.filter.fault.Fault.Operation;
import java.util.EnumSet;
import java.util.Set;
import java.util.SplittableRandom;
import java.util.concurrent.atomic.AtomicLong;

/// Selects the requests to which a fault applies. Start with [#ALL] and narrow it.
///
/// @param operations the operations that match
/// @param offset the start of the range that a request must overlap; a flush overlaps every range
/// @param length the length of that range
/// @param after how many matching requests pass first
/// @param times how many requests are then selected
/// @param probability the chance that a matching request is selected; 1 for all
/// @param seed makes the random selection reproducible
public record Trigger(
        Set<Operation> operations, long offset, long length, long after, long times, double probability, long seed) {
    /// Every request.
    public static final Trigger ALL =
            new Trigger(EnumSet.allOf(Operation.class), 0, Long.MAX_VALUE, 0, Long.MAX_VALUE, 1, 0);

    /// Checks the probability.
    public Trigger {
        operations = Set.copyOf(operations);
        if (!(probability >= 0 && probability <= 1)) {
            throw new IllegalArgumentException("the probability must be between 0 and 1");
        }
    }

    /// Returns a copy that matches only the given operations.
    public Trigger on(Set<Operation> these) {
        return new Trigger(these, offset, length, after, times, probability, seed);
    }

    /// Returns a copy that matches only requests that overlap the given range.
    public Trigger in(long from, long bytes) {
        return new Trigger(operations, from, bytes, after, times, probability, seed);
    }

    /// Returns a copy that skips the given number of matching requests.
    public Trigger after(long passed) {
        return new Trigger(operations, offset, length, passed, times, probability, seed);
    }

    /// Returns a copy that affects at most the given number of requests.
    public Trigger times(long count) {
        return new Trigger(operations, offset, length, after, count, probability, seed);
    }

    /// Returns a copy that selects each matching request with the given probability. The same seed selects the same
    /// requests.
    public Trigger sometimes(double likely, long from) {
        return new Trigger(operations, offset, length, after, times, likely, from);
    }

    /// Whether a request matches the operations and range, regardless of counts.
    public boolean matches(Operation operation, long from, long bytes) {
        return operations.contains(operation)
                && (operation == Operation.FLUSH
                        || (from < offset + Math.min(length, Long.MAX_VALUE - offset) && offset < from + bytes));
    }

    /// Counts the matching requests of one active fault. Thread-safe.
    public static final class Counter {
        private final Trigger trigger;
        private final AtomicLong seen = new AtomicLong();
        private final AtomicLong picked = new AtomicLong();

        /// Creates a counter at zero.
        public Counter(Trigger trigger) {
            this.trigger = trigger;
        }

        /// Counts a request if it matches.
        ///
        /// @return whether it is picked
        public boolean picks(Operation operation, long offset, long length) {
            if (!trigger.matches(operation, offset, length)) {
                return false;
            }
            long before = seen.getAndIncrement();
            boolean due = before >= trigger.after && before - trigger.after < trigger.times;
            if (!due || !isSelected(before)) {
                return false;
            }
            picked.incrementAndGet();
            return true;
        }

        /// How many requests were picked.
        public long picked() {
            return picked.get();
        }

        /// A random decision that depends only on the seed and the request's number.
        private boolean isSelected(long number) {
            return trigger.probability == 1
                    || new SplittableRandom(new SplittableRandom(trigger.seed).nextLong() + number).nextDouble()
                            < trigger.probability;
        }
    }
}
