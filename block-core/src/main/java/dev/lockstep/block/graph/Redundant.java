package dev.lockstep.block.graph;

import java.time.Duration;

/// A device that can continue without a child that hangs.
///
/// @hidden
public interface Redundant {
    /// Returns how long the device waits for one child.
    Duration childTimeout();
}
