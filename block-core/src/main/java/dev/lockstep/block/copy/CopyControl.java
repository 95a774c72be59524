package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;

/// Controls a running copy: pauses it, limits its rate, and decides whether failed requests are retried. All
/// workers call it concurrently.
public interface CopyControl {
    /// Never delays a copy, and ends it at the first error.
    CopyControl NONE = new CopyControl() {};

    /// The device on which a request failed.
    enum Side {
        SOURCE,
        TARGET
    }

    /// The initial number of workers per core. More workers get a larger share of contended cores.
    default int workersPerCore() {
        return 1;
    }

    /// Called when a worker starts.
    default void join() {}

    /// Called when a worker ends.
    default void leave() {}

    /// Whether workers must finish their requests in flight before they call [#await].
    default boolean isHeld() {
        return false;
    }

    /// Blocks until a worker may take its next chunk.
    ///
    /// @param bytes the maximum size of the chunk
    /// @throws BlockException to end the copy
    default void await(int bytes) throws BlockException {}

    /// Refunds the part of an [#await] that the chunk did not need.
    default void giveBack(long bytes) {}

    /// Handles a failed request.
    ///
    /// @return true to retry it, false to skip the chunk
    /// @throws BlockException to end the copy
    default boolean repeats(Side side, BlockException cause) throws BlockException {
        throw cause;
    }
}
