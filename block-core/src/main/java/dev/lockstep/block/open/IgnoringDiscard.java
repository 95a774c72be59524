package dev.lockstep.block.open;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.filter.ResizableFilter;

/// Drops discard requests, for `discard=ignore`. The gate keeps zero requests from unmapping.
final class IgnoringDiscard extends ResizableFilter {
    IgnoringDiscard(BlockDevice device) {
        super(device);
    }

    @Override
    public Capabilities capabilities() {
        return child.capabilities().withDiscard(Support.NONE);
    }

    @Override
    public void discard(long offset, long length) throws BlockException {}
}
