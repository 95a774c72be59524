package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;

/// Receives the progress of a verification or a replacement, on the thread that runs it.
@FunctionalInterface
public interface Progress {
    /// Called between steps, and at the end.
    ///
    /// @throws BlockException to cancel the operation
    void update(long doneBytes, long totalBytes) throws BlockException;
}
