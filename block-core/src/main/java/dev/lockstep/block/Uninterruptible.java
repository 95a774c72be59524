package dev.lockstep.block;

/// Waits that an interrupt does not end. The thread's interrupt status is preserved.
public final class Uninterruptible {
    /// A wait that can be repeated. One with a time-out computes it from a fixed deadline.
    @FunctionalInterface
    public interface Wait {
        /// Returns whether the awaited condition holds.
        boolean run() throws InterruptedException;
    }

    private Uninterruptible() {}

    /// Repeats a wait until it ends without an interrupt, and returns its result.
    public static boolean await(Wait wait) {
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return wait.run();
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /// Waits for a thread to exit.
    public static void join(Thread thread) {
        boolean _ = await(() -> {
            thread.join();
            return true;
        });
    }
}
