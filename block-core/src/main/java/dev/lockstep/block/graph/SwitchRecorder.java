package dev.lockstep.block.graph;

import dev.lockstep.block.BlockException;
import java.util.Map;
import java.util.Set;

/// Stores which images hold a graph's disks. [Change#commitSwitch] calls it while their requests are suspended.
@FunctionalInterface
public interface SwitchRecorder {
    /// Makes a change durable, or throws so that it is rolled back.
    ///
    /// @param changed the nodes of the change, and their ancestors
    /// @param replaced the nodes whose users have moved, each with its successor, in the order of the steps
    void record(Set<Node> changed, Map<Node, Node> replaced) throws BlockException;

    /// Called when a node has left the graph and is closed, but not when it is reopened. It may block.
    default void closed(Node node) {}
}
