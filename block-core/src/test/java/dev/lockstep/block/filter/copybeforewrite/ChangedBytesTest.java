package dev.lockstep.block.filter.copybeforewrite;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;

class ChangedBytesTest extends TrackerContract {
    private CopyBeforeWrite tracker;

    @Override
    protected BlockDevice track(Gate disk) throws Exception {
        var before = new BufferOverlay("before", disk, new MemoryDevice(SIZE), 64 << 10, ByteBudget.unlimited());
        before.preserve(OFFSET, LENGTH);
        tracker = new CopyBeforeWrite(disk, before);
        return tracker;
    }

    @Override
    protected boolean isTracked() {
        return tracker.changedBytes() == tracker.clusterBytes();
    }
}
