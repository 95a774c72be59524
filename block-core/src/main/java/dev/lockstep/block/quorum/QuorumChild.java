package dev.lockstep.block.quorum;

import dev.lockstep.block.graph.Gate;

/// A child of a quorum.
///
/// @param node its node name, for events
/// @param gate the edge to it
public record QuorumChild(String node, Gate gate) {}
