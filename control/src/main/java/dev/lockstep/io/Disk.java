package dev.lockstep.io;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.filter.blkdebug.Breakpoints;
import dev.lockstep.block.graph.Gate;
import java.io.Closeable;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// An open disk.
public interface Disk extends Closeable {
    /// What its requests go through.
    Gate gate();

    /// Whether its format tells what it has from what lies below it.
    boolean isLayered();

    /// Where its requests can be stopped, or null if nothing below it is a `blkdebug`.
    @Nullable
    Breakpoints breakpoints();

    /// Gives it another length.
    ///
    /// @param preallocation how much of the space that it gains takes its place at once: `off`
    void resize(long bytes, String preallocation) throws IOException;

    /// What is to say of its format, in lines.
    String information() throws BlockException;

    /// What a range begins with. A depth of 1 is the disk itself, which is all that a format
    /// without layers has.
    default Extent allocation(long offset, long length) throws BlockException {
        return isLayered()
                ? ExtentLimit.first(gate(), offset, length)
                : new Extent(offset, length, Extent.Kind.DATA, 1);
    }
}
