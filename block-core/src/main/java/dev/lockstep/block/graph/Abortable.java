package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import org.jspecify.annotations.Nullable;

/// A device that can abort its requests in flight, such as a remote device.
public interface Abortable {
    /// Fails everything in flight with `cause` soon, without waiting for any of it. May be called
    /// from any thread and more than once.
    void abort(BlockException cause);

    /// Fails the requests that wait for a disconnected peer. After a reconnect, requests wait again.
    default void stopWaiting() {}

    /// Returns how often acknowledged writes may have been lost although later flushes succeed.
    default long possibleLosses() {
        return 0;
    }

    /// Announces a copy to the device. Returns whether it reconnects, and then repeats its recent unflushed writes.
    default boolean trackCopy() {
        return false;
    }

    /// Makes the device fail permanently when [#possibleLosses] increases. A call with false undoes one with true,
    /// as soon as the writes so far are flushed.
    default void requireVerifiedWrites(boolean required) {}

    /// Returns how often a lost connection has been replaced. The peer may have other data after that.
    default long reconnections() {
        return 0;
    }

    /// Returns the cause of the device's permanent failure, or null while it works or may reconnect.
    default @Nullable BlockException failure() {
        return null;
    }

    /// Returns why the device has no connection at present, or null if it has one. Does not block.
    default @Nullable BlockException disconnection() {
        return null;
    }
}
