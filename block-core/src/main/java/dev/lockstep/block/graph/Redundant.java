package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import java.time.Duration;

/// A device that can continue without a child that hangs.
public interface Redundant {
    /// Returns how long the device waits for one child.
    Duration childTimeout();

    /// Fails if a child's file hangs. Closing the device would wait for that file, and its successor would not know
    /// of the writes that are still in flight.
    void checkReopenable() throws BlockException;
}
