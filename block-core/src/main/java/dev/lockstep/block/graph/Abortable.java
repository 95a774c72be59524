package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;

/// A device that can abort its requests in flight, such as a remote device.
public interface Abortable {
    /// Fails everything in flight with `cause` soon, without waiting for any of it. May be called
    /// from any thread and more than once.
    void abort(BlockException cause);

    /// Fails the requests that wait for a disconnected peer. After a reconnect, requests wait again.
    default void stopWaiting() {}

    /// Returns how often acknowledged writes may have been lost although later flushes succeed.
    ///
    /// @hidden
    default long possibleLosses() {
        return 0;
    }

    /// Makes the device fail after a reconnect unless it can verify that the peer has all unflushed writes.
    ///
    /// @hidden
    default void requireVerifiedWrites() {}

    /// Returns how often a lost connection has been replaced. The peer may have other data after that.
    ///
    /// @hidden
    default long reconnections() {
        return 0;
    }
}
