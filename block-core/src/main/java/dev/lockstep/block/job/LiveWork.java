package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.copy.CopyControl;

/// What a job does.
public interface LiveWork {
    /// Works until all is done, or until a job that is ready is told to end.
    ///
    /// @throws BlockException if it cannot be done, or if the job was given up
    void run(LiveJob job) throws BlockException;

    /// Brings the result up to date, if it has waited for its end. The job can still be given up.
    ///
    /// @param control ends the copies then, and holds nothing up
    default void catchUp(CopyControl control) throws BlockException {}

    /// Changes the graph, where the work needs that. The job cannot be given up any more.
    ///
    /// @throws BlockException if it cannot; then [#abort] follows
    void commit() throws BlockException;

    /// Leaves the graph as it was before the job.
    void abort();

    /// Whether a guest's write is on the target too once it is answered, as all before it are.
    default boolean isSynced() {
        return false;
    }

    /// Says whether a guest's writes wait for the target from now on. Any thread may.
    ///
    /// @throws BlockException if this work cannot be changed so
    default void setWriteBlocking(boolean wanted) throws BlockException {
        throw new BlockException(BlockException.Kind.INVALID, "this job has no copy mode: only mirrors can be changed");
    }

    /// The job was given up: requests to its target need not wait for a peer that is lost.
    default void stopWaiting() {}

    /// Whether what cannot be read may be left out, if failures are to be ignored: the job then
    /// fails in the end. Otherwise it tries again.
    default boolean leavesOut() {
        return false;
    }
}
