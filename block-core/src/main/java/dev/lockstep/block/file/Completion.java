package dev.lockstep.block.file;

import java.util.concurrent.locks.LockSupport;

/// A one-time signal from any thread to the thread that created it. Writes before [#complete] are
/// visible after [#await].
public final class Completion {
    private final Thread waiter = Thread.currentThread();
    private volatile boolean done;

    /// Wakes the creating thread.
    public void complete() {
        done = true;
        LockSupport.unpark(waiter);
    }

    /// Waits despite interrupts, because the request still owns its buffers. Restores the interrupt
    /// status before it returns.
    public void await() {
        boolean interrupted = false;
        while (!done) {
            LockSupport.park(this);
            interrupted |= Thread.interrupted();
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }
}
