package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.graph.Gate;

/// A child that has been opened.
///
/// @param node its node name, for events
/// @param gate the edge to it
public record OpenChild(String node, Gate gate) {}
