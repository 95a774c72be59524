package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// The state of a commit, for flushes that wait for its end. Thread-safe.
final class CommitProgress {
    /// Guards `settled` and `failure`.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private boolean settled;
    private @Nullable BlockException failure;

    /// Records that the commit is complete and that a restart no longer needs the buffers.
    void settled() {
        lock.lock();
        try {
            settled = true;
            failure = null;
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Records that a pass succeeded. Flushes wait for the end again instead of failing.
    void written() {
        lock.lock();
        try {
            failure = null;
        } finally {
            lock.unlock();
        }
    }

    /// Records that a pass failed. Flushes fail until a later one succeeds.
    void failed(BlockException cause) {
        lock.lock();
        try {
            failure = cause;
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until the commit is complete.
    ///
    /// @throws BlockException if the last pass failed
    void awaitSettled() throws BlockException {
        lock.lock();
        try {
            while (!settled) {
                BlockException cause = failure;
                if (cause != null) {
                    throw new BlockException(
                            cause.kind(), "the buffers are not on the disk yet: " + cause.getMessage(), cause);
                }
                changed.awaitUninterruptibly();
            }
        } finally {
            lock.unlock();
        }
    }
}
