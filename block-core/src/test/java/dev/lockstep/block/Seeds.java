package dev.lockstep.block;

import java.util.Random;
import java.util.SplittableRandom;

/// The seed of every randomised test: the system property `lockstep.seed`, or 1.
///
/// `./verify --soak` chooses a new seed and prints it. [Rounds] supplies the number of iterations.
public final class Seeds {
    private static final String PROPERTY = "lockstep.seed";

    private Seeds() {}

    /// Returns the seed of this run.
    public static long get() {
        return Long.parseLong(System.getProperty(PROPERTY, "1"));
    }

    /// Returns a generator for one of a series of consecutive seeds. `new Random(seed)` would begin with
    /// nearly the same values for all of them.
    public static Random scrambled(long seed) {
        return new Random(new SplittableRandom(seed).nextLong());
    }

    /// Returns the seed of this run, and prints it with the name of the test unless it is the default.
    public static long next(String test) {
        if (System.getProperty(PROPERTY) != null) {
            System.out.printf("%s: -D%s=%d%n", test, PROPERTY, get());
        }
        return get();
    }
}
