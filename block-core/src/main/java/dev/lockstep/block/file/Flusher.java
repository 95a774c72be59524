package dev.lockstep.block.file;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoCall;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Combines concurrent flushes into one sync, and remembers a failed sync.
///
/// A flush needs a sync that starts after it was called, because a running sync may have missed its
/// writes. At most one sync runs at a time, and all flushes that arrive meanwhile share the next.
///
/// The kernel reports a write-back error only once and then drops the dirty pages, so the next
/// `fdatasync` succeeds although data is lost. A failure is therefore permanent, unless the sync
/// repeats the failed work ([#retrying]).
public final class Flusher {
    /// Guards: all fields. Condition: `ended` wakes flushes when a sync ended.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition ended = lock.newCondition();
    private final IoCall<@Nullable Void, BlockException> sync;
    private final boolean retries;
    private long started;
    private long finished;
    private @Nullable BlockException failure;

    /// Creates a flusher for which a failed sync is permanent.
    ///
    /// @param sync throws unless all earlier writes are on stable storage
    public Flusher(IoCall<@Nullable Void, BlockException> sync) {
        this(sync, false);
    }

    private Flusher(IoCall<@Nullable Void, BlockException> sync, boolean retries) {
        this.sync = sync;
        this.retries = retries;
    }

    /// Creates a flusher for a sync that repeats whatever a failed sync left undone.
    public static Flusher retrying(IoCall<@Nullable Void, BlockException> sync) {
        return new Flusher(sync, true);
    }

    /// Whether an error comes from a sync that has failed permanently, so that no retry can succeed.
    public static boolean isPermanent(Throwable error) {
        Throwable cause = error.getCause();
        return cause != null && (cause instanceof PermanentFailure || isPermanent(cause));
    }

    /// The cause of every error after a permanent failure.
    private static final class PermanentFailure extends Exception {
        private static final long serialVersionUID = 1;

        PermanentFailure(BlockException first) {
            super(first.getMessage(), first);
        }
    }

    /// Waits for a sync that starts after this call.
    ///
    /// @throws BlockException if that sync fails, or an earlier one failed permanently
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
                        new PermanentFailure(failure));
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
        @Nullable BlockException outcome = null;
        try {
            sync.run();
        } catch (BlockException e) {
            outcome = e;
        } catch (RuntimeException | Error e) {
            outcome = new BlockException(Kind.IO, "the sync failed unexpectedly");
            throw e;
        } finally {
            lock.lock();
            failure = outcome;
            finished = started;
            ended.signalAll();
        }
    }
}
