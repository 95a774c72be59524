package dev.lockstep.colo.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.TrackerContract;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.machine.Acknowledgement;

class DegradedPairTest extends TrackerContract {
    private PairDevice primary;

    @Override
    protected BlockDevice track(Gate disk) {
        primary = Peers.device(disk, new Recorder());
        primary.permit(Acknowledgement.LOCAL_ONLY);
        return primary;
    }

    @Override
    protected boolean needsRecord() {
        return true;
    }

    @Override
    protected boolean isTracked() {
        return primary.outOfSync().bytes() > 0;
    }
}
