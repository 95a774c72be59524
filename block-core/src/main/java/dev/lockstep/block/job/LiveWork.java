package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.CopyControl;

/// The driver of a block job: the work that a [LiveJob] runs.
public interface LiveWork {
    /// Works until everything is copied, or until a ready job is completed.
    ///
    /// @throws BlockException on failure or cancellation
    void run(LiveJob job) throws BlockException;

    /// Brings the target up to date after the job has waited to be finalized. The job can still be cancelled.
    ///
    /// @param control stops the copies on cancellation, and never delays them
    default void catchUp(CopyControl control) throws BlockException {}

    /// Makes the job's graph change, if it has one. The job can no longer be cancelled.
    ///
    /// @throws BlockException on failure; [#abort] is then called
    void commit() throws BlockException;

    /// Restores the graph to its state before the job.
    void abort();

    /// Whether every acknowledged guest write is on the target.
    default boolean isSynced() {
        return false;
    }

    /// Sets whether guest writes wait for the target. Thread-safe.
    ///
    /// @throws BlockException if this driver does not support the change
    default void setWriteBlocking(boolean wanted) throws BlockException {
        throw new BlockException(BlockException.Kind.INVALID, "this job has no copy mode: only mirrors can be changed");
    }

    /// Called on cancellation. Releases guest requests that wait for the target, and fails target requests that wait
    /// for a disconnected peer. Must not block.
    default void stopWaiting() {}

    /// Called if a cancelled or failed job does not end because a request hangs. Must not block.
    ///
    /// @return whether [#abort] may now be called although [#run] has not returned
    default boolean abandon(BlockException cause) {
        return false;
    }

    /// Whether `on-error=ignore` skips unreadable data and fails the job at the end, instead of retrying.
    default boolean leavesOut() {
        return false;
    }
}
