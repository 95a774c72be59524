package dev.lockstep.block;

import java.time.Duration;
import java.util.List;
import java.util.function.IntPredicate;
import java.util.stream.IntStream;

/// The number of iterations of a randomised test. It is fixed, so that a seed replays the same work
/// on any machine. The system property `lockstep.scale` multiplies it; `./verify --tenfold` sets that.
public final class Rounds {
    private Rounds() {}

    /// Returns whether to run every cell of a matrix: the system property `lockstep.soak`, which `./verify --soak`
    /// sets.
    public static boolean isSoak() {
        return Boolean.getBoolean("lockstep.soak");
    }

    /// Returns the step with which a test walks through its cases: `stride`, or 1 in the soak.
    public static int stride(int stride) {
        return isSoak() ? 1 : stride;
    }

    /// Returns every `stride`th case from the first, or all cases in the soak.
    public static <T> List<T> sample(List<T> cases, int stride) {
        return IntStream.iterate(0, index -> index < cases.size(), index -> index + stride(stride))
                .mapToObj(cases::get)
                .toList();
    }

    /// Returns `count` times `lockstep.scale`.
    public static int of(int count) {
        return Math.multiplyExact(count, Integer.getInteger("lockstep.scale", 1));
    }

    /// Returns the value of a system property if it is set, and otherwise `count` times `lockstep.scale`.
    public static int of(String property, int count) {
        return Integer.getInteger(property, of(count));
    }

    /// Returns a loop condition on the number of completed rounds, which holds for `count` times
    /// `lockstep.scale` rounds. If `lockstep.proof.seconds` is set, it also holds until that many
    /// seconds have passed since this call.
    public static IntPredicate atLeast(int count) {
        int rounds = of(count);
        long duration =
                Duration.ofSeconds(Long.getLong("lockstep.proof.seconds", 0)).toNanos();
        long start = System.nanoTime();
        return completed -> completed < rounds || System.nanoTime() - start < duration;
    }
}
