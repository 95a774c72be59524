package dev.lockstep.block;

/// An allocating device: one that assigns host space on the first write, so that write order determines the layout.
/// A caller that writes concurrently can allocate in order first, and then write in any order.
///
/// A [dev.lockstep.block.graph.Gate] always implements it, whatever its device is.
public interface Placing {
    /// Returns whether the device allocates on write.
    boolean placesOnWrite();

    /// Allocates a range without changing its contents.
    ///
    /// @return false if that would require writing data; the next write then allocates the range
    boolean place(long offset, long length) throws BlockException;
}
