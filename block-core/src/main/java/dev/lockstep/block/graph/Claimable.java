package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import java.util.function.Supplier;

/// A device that holds a resource only while its users need it: an image lock, or preallocated space. Its options
/// determine the initial claim.
public interface Claimable {
    /// What a device's users need it for.
    enum Claim {
        /// Unused; other processes may read and write.
        NOTHING,
        /// Read; no other process may write.
        READ,
        /// Written; no other process may write.
        WRITE
    }

    /// Changes the claim.
    ///
    /// @param needed evaluated by one thread at a time, so that the latest state wins
    /// @return whether nothing was claimed before, in which case another process may have changed the device
    /// @throws BlockException if another process holds a conflicting lock; the claim is then unchanged
    boolean claim(Supplier<Claim> needed) throws BlockException;
}
