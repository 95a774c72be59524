package dev.lockstep.colo.integrity;

import dev.lockstep.block.BlockException;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;

/// Whether a primary that has crashed still compares its disk before it serves, and the wait for the members that
/// must vote. Without that wait, the first resync could overwrite one of two good copies. Thread-safe.
public final class CrashComparison {
    /// How long all resyncs together wait for members that do not return.
    private static final Duration TIMEOUT = Duration.ofSeconds(20);

    private volatile boolean isRunning;
    private volatile CountDownLatch voters = new CountDownLatch(0);
    private volatile boolean hasTimedOut;

    /// See [dev.lockstep.colo.machine.ReplicaState#awaitsComparison].
    public boolean isRunning() {
        return isRunning;
    }

    /// Applies a state. One thread at a time calls this.
    ///
    /// @param lacksVoters whether a member of the in-sync set is not attached
    public void update(boolean running, boolean lacksVoters) {
        if (!running || !lacksVoters) {
            voters.countDown();
        } else if (voters.getCount() == 0) {
            voters = new CountDownLatch(1);
        }
        isRunning = running;
    }

    /// Returns when every member of the in-sync set is attached, or after the time-out.
    void awaitVoters() throws BlockException {
        CountDownLatch awaited = voters;
        try {
            if (!hasTimedOut && !awaited.await(TIMEOUT.toNanos(), TimeUnit.NANOSECONDS)) {
                hasTimedOut = true;
                awaited.countDown();
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(BlockException.Kind.GONE, "the resync was interrupted", e);
        }
    }
}
