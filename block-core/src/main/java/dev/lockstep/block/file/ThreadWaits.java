package dev.lockstep.block.file;

/// Distinguishes a thread that blocked from one that was preempted.
public final class ThreadWaits {
    private ThreadWaits() {}

    /// Returns the calling thread's number of voluntary context switches, or -1 if it is unknown.
    /// Takes about a microsecond.
    public static long count() {
        return Posix.waitsOfThread();
    }
}
