package dev.lockstep.block.graph;

/// A filter whose result is wrong unless it receives all writes of the users above it, such as a
/// mirror. A [Change] that would move those users to a path without the filter is rejected.
@SuppressWarnings("InvalidBlockTag")
public interface WriteTracker {
    /// Whether the filter currently depends on receiving all writes. Called from any thread.
    boolean isTracking();
}
