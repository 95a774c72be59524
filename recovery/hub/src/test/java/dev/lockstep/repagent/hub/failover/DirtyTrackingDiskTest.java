package dev.lockstep.repagent.hub.failover;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.repagent.Protocol;

class DirtyTrackingDiskTest extends TrackerContract {
    private DirtyTrackingDisk tracker;

    @Override
    protected BlockDevice track(Gate disk) {
        tracker = new DirtyTrackingDisk(disk);
        return tracker;
    }

    @Override
    protected boolean isTracked() {
        return tracker.written().get(OFFSET / Protocol.CLUSTER_BYTES);
    }
}
