package dev.lockstep.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.filter.blkdebug.Breakpoints;
import dev.lockstep.block.graph.Gate;
import java.io.Closeable;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// The open disk of a session.
public interface Disk extends Closeable {
    /// Returns the gate for its requests.
    Gate gate();

    /// Returns whether its format distinguishes its own data from that of a backing image.
    boolean isLayered();

    /// Returns the breakpoints of a `blkdebug` node below the disk, or null if there is none.
    @Nullable
    Breakpoints breakpoints();

    /// Resizes the disk.
    ///
    /// @param preallocation the preallocation mode for the new space, such as `off`
    void resize(long bytes, String preallocation) throws IOException;

    /// Returns the output of `info`.
    String information() throws BlockException;

    /// Returns the first extent of a range. Its depth is always 1 for a format without layers.
    default Extent allocation(long offset, long length) throws BlockException {
        return isLayered()
                ? ExtentLimit.first(gate(), offset, length)
                : new Extent(offset, length, Extent.Kind.DATA, 1);
    }
}
