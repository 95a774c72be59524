package dev.lockstep.colo.node;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;

/// Supplies a part of a replica's data from elsewhere than its image, as the overlay of a clone does. It lies
/// below replication and snapshots.
public interface ImageLayer {
    /// The image alone.
    ImageLayer NONE = new ImageLayer() {
        @Override
        public BlockDevice over(Gate image) {
            return image;
        }

        @Override
        public boolean isWaiting() {
            return false;
        }
    };

    /// Returns the replica's disk. It is called once, at the start. Its size follows that of the image.
    BlockDevice over(Gate image) throws IOException;

    /// Whether requests wait for something other than the local disk. The I/O time-out does not run meanwhile.
    /// It must not block.
    boolean isWaiting();
}
