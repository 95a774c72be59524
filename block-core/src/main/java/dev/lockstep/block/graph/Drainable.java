package dev.lockstep.block.graph;

/// A device that delays requests, such as a throttle, and must release them for a graph change. Thread-safe;
/// drained sections may overlap.
public interface Drainable {
    /// Stops delaying requests until the matching [#endDrain].
    void beginDrain();

    /// Ends one drained section.
    void endDrain();

    /// Stops delaying requests permanently, because the server is stopping. It may be called more than once.
    default void beginStop() {}
}
