package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// How far the commit of the buffers has come, for those who wait for its end.
final class CommitProgress {
    /// Guards: settled, failure. `changed` wakes whoever waits for the end.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private boolean settled;
    private @Nullable BlockException failure;

    /// Everything is on the disk, and no restart will look for the buffers.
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

    /// A round succeeded. Who asks for the end waits for it again, as it is near.
    void written() {
        lock.lock();
        try {
            failure = null;
        } finally {
            lock.unlock();
        }
    }

    /// A round failed. It stays so for those who ask until a later round succeeds.
    void failed(BlockException cause) {
        lock.lock();
        try {
            failure = cause;
            changed.signalAll();
        } finally {
            lock.unlock();
        }
    }

    /// Returns once everything is on the disk for good.
    ///
    /// @throws BlockException if the last round failed, because nobody can say when the next will
    ///     succeed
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
