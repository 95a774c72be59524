package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;

/// The part of a `replication` node that depends on its mode and needs the graph.
sealed interface Role permits Primary, Secondary {
    /// Called when the node closes. Its children are still open.
    void close() throws BlockException;
}
