package dev.lockstep.block.graph;

import dev.lockstep.block.RangeLock;

/// A device with an alignment requirement that several gates may share.
///
/// A gate writes a partial block by read-modify-write, which would undo a concurrent write to that block through
/// any other gate. The lock that prevents this therefore belongs to the device. Without this interface each gate
/// has its own lock.
public interface SharedAlignment {
    /// The lock on the device's blocks: exclusive to write part of one, shared to write all of it.
    RangeLock blockLock();
}
