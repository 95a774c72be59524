package dev.lockstep.block.graph;

/// A filter to which the graph routes new exports and other shared writers of its child, even if the filter itself
/// only reads. A commit job bypasses it.
public interface WriteGuard {}
