package dev.lockstep.cli.img;

import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.job.WriteBehind;
import dev.lockstep.image.OpenImage;
import java.io.IOException;

/// The open image that a copy writes.
///
/// @param isZero whether it is known to read as zeroes
/// @param isPreallocated whether the space that it has must stay allocated
public record Target(OpenImage image, Gate gate, boolean isZero, boolean isPreallocated) {
    /// Writes the data of a copy.
    public interface Filling {
        void fill(Target target) throws IOException, InterruptedException;
    }

    /// Fills an open image, and then flushes and closes it.
    static void fill(OpenImage image, boolean isZero, boolean isPreallocated, Filling filling)
            throws IOException, InterruptedException {
        CopiedData copied;
        try (image) {
            Gate gate = image.connect(false);
            copied = new CopiedData(gate);
            filling.fill(new Target(image, gate, isZero, isPreallocated));
        }
        copied.requireIntact();
    }

    /// Returns the control that starts write-back during the copy.
    public WriteBehind writeBehind() {
        return new WriteBehind(image.graph(), gate);
    }

    /// Adapts a copy's options: zeroes are skipped if the image reads as zeroes, and never undo its preallocation.
    CopyOptions adapt(CopyOptions options, boolean topLayerOnly) {
        return options.with(isZero, topLayerOnly).withAllocation(options.allocate() || (isPreallocated && !isZero));
    }
}
