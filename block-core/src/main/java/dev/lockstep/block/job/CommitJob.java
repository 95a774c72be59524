package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.graph.Gate;

/// An offline commit, which copies the data allocated above a base image into the base. The base then has the
/// content of the top image, up to the top's size.
public final class CommitJob extends Job {
    static final CopyOptions OPTIONS = CopyOptions.DEFAULT.with(false, true);

    /// Prepares the commit.
    ///
    /// @param top the top image, which must have no writer
    /// @param layers the number of images above the base, including the top
    /// @param base a writable edge to the base, which is grown if it is smaller than the top
    /// @throws BlockException if the base cannot grow
    public CommitJob(Gate top, int layers, Gate base) throws BlockException {
        super(copy(top, layers, base, OPTIONS, CopyControl.NONE), base, top.size());
    }

    /// Creates the copy alone. `control` paces it and handles its errors.
    static DeviceCopy copy(Gate top, int layers, Gate base, CopyOptions options, CopyControl control)
            throws BlockException {
        if (base.size() < top.size()) {
            base.resize(top.size());
        }
        return new DeviceCopy(
                new Gate(new Selection(top, extent -> part(extent, layers))),
                Sink.of(base, options),
                top.size(),
                options,
                control);
    }

    /// Selects the extents of the layers above the base. Beyond the end of a short layer these are
    /// zeroes, which are copied too: the base may have data there.
    private static Selection.Part part(Extent extent, int layers) {
        int depth = extent.depth();
        return new Selection.Part(extent.length(), depth != 0 && depth <= layers);
    }
}
