package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Lets flushes that wait share one sync, and never forgets one that failed.
///
/// A flush is answered by a sync that *started* after the flush was asked for: one that is already
/// running may have passed by what the flush must cover. So at most one sync runs, and all flushes
/// that come meanwhile share the next.
///
/// The kernel reports a failed write-back once, and drops the dirty pages or marks them clean; the
/// next `fdatasync` succeeds without the data being there. Hence a failure is for good, unless the
/// sync is one that does again what it could not do ([#retrying]).
public final class Flusher {
    /// Guards: all fields. Condition: `ended` wakes flushes when a sync ended.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition ended = lock.newCondition();
    private final IoCall<@Nullable Void> sync;
    private final boolean retries;
    private long started;
    private long finished;
    private @Nullable BlockException failure;

    /// Shares `sync`.
    ///
    /// @param sync throws if not all of what was written before it is on stable storage
    public Flusher(IoCall<@Nullable Void> sync) {
        this(sync, false);
    }

    private Flusher(IoCall<@Nullable Void> sync, boolean retries) {
        this.sync = sync;
        this.retries = retries;
    }

    /// Shares a `sync` that, after one that failed, does what that one left undone, or fails too.
    public static Flusher retrying(IoCall<@Nullable Void> sync) {
        return new Flusher(sync, true);
    }

    /// Returns when a sync that began after this call has ended.
    ///
    /// @throws BlockException if it failed, or any before it whose failure is for good
    public void flush() throws BlockException {
        lock.lock();
        try {
            long awaited = started + 1;
            while (finished < awaited && (retries || failure == null)) {
                if (started == finished) {
                    runSync();
                } else {
                    ended.awaitUninterruptibly();
                }
            }
            if (failure != null && retries) {
                throw failure.again();
            }
            if (failure != null) {
                throw new BlockException(
                        failure.kind(),
                        failure.getMessage()
                                + "; written data may be lost, so every flush fails until the device is reopened",
                        failure);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Runs the next sync on behalf of all that wait. Called with the lock held, which is released
    /// meanwhile.
    private void runSync() {
        started++;
        lock.unlock();
        @Nullable BlockException outcome = new BlockException(Kind.IO, "the sync failed unexpectedly");
        try {
            sync.run();
            outcome = null;
        } catch (BlockException e) {
            outcome = e;
        } finally {
            lock.lock();
            failure = outcome;
            finished = started;
            ended.signalAll();
        }
    }
}
