package dev.lockstep.block.graph;

/// Makes the compiler emit [Graph#drain] with its first released return type, for old class files.
@SuppressWarnings("deprecation")
interface DrainBridge {
    Graph.Drain drain(Node node);
}
