package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveJob.Status;
import dev.lockstep.block.job.LiveListener;
import dev.lockstep.block.replication.ReplicationDevice.Stage;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Completes the commit of a failover as soon as that is possible.
record CommitListener(Node node, ReplicationDevice device) implements LiveListener {
    private static final Logger LOG = LoggerFactory.getLogger(CommitListener.class);

    @Override
    public void changed(LiveJob job, Status status) {}

    @Override
    public void ready(LiveJob job) {
        try {
            job.complete();
        } catch (BlockException e) {
            LOG.debug("{}", e.getMessage());
        }
    }

    @Override
    public void pending(LiveJob job) {}

    @Override
    public void ended(LiveJob job) {
        BlockException failure = job.error();
        if (failure != null) {
            LOG.warn(
                    "node '{}': the commit failed, so it continues on its active and hidden disks: {}",
                    node,
                    failure.getMessage());
            device.enter(Stage.UNCOMMITTED);
            device.remember(failure);
        } else if (!job.isCancelled()) {
            LOG.info("node '{}': the failover is committed to the secondary disk", node);
        }
    }
}
