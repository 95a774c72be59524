package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.ReentrantLock;

/// The jobs of a grouped transaction, which all succeed or all fail. Each waits for the others when its work is
/// done, and all are cancelled when one fails or is cancelled.
public final class JobGroup {
    /// Guards the fields below. `changed` wakes jobs that wait for the others.
    private final ReentrantLock lock = new ReentrantLock();

    private final Condition changed = lock.newCondition();
    private final List<LiveJob> jobs = new ArrayList<>();
    private int expected;
    private int done;
    private int committing;
    private boolean failed;

    /// Announces one more job, so that the others wait for it even if they finish before it is added.
    public void expect() {
        lock.lock();
        try {
            expected++;
        } finally {
            lock.unlock();
        }
    }

    /// Adds a job that was expected, and has not been started.
    void add(LiveJob job) {
        lock.lock();
        try {
            jobs.add(job);
        } finally {
            lock.unlock();
        }
    }

    /// Waits until all jobs have done their work.
    ///
    /// @throws BlockException if one has failed
    void awaitOthers() throws BlockException {
        lock.lock();
        try {
            done++;
            changed.signalAll();
            while (done < expected && !failed) {
                changed.awaitUninterruptibly();
            }
            throwIfFailed();
        } finally {
            lock.unlock();
        }
    }

    /// Waits until all jobs may change the graph. None can be cancelled afterwards.
    ///
    /// @throws BlockException if one was cancelled or has failed
    void beginCommit() throws BlockException {
        lock.lock();
        try {
            if (committing + 1 == expected) {
                for (LiveJob job : jobs) {
                    job.beginCommit();
                }
            }
            committing++;
            changed.signalAll();
            while (committing < expected && !failed) {
                changed.awaitUninterruptibly();
            }
            throwIfFailed();
        } finally {
            lock.unlock();
        }
    }

    /// Whether a job has failed or was cancelled.
    boolean hasFailed() {
        lock.lock();
        try {
            return failed;
        } finally {
            lock.unlock();
        }
    }

    /// Throws if a job has failed or was cancelled.
    void throwIfFailed() throws BlockException {
        if (hasFailed()) {
            throw new BlockException(Kind.GONE, "another job of its transaction has failed");
        }
    }

    /// Cancels all jobs, once.
    void fail() {
        for (LiveJob job : forceCancel()) {
            try {
                job.cancel(true);
            } catch (BlockException _) {
                // The job is already ending.
            }
        }
    }

    private List<LiveJob> forceCancel() {
        lock.lock();
        try {
            if (failed) {
                return List.of();
            }
            failed = true;
            changed.signalAll();
            return List.copyOf(jobs);
        } finally {
            lock.unlock();
        }
    }

    /// The jobs of the group.
    List<LiveJob> jobs() {
        lock.lock();
        try {
            return List.copyOf(jobs);
        } finally {
            lock.unlock();
        }
    }
}
