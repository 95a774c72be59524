package dev.lockstep.colo.primary;

import dev.lockstep.colo.PrimaryOptions;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.DelegatingSide;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;

/// A node that starts as the primary, as `lockstep colo primary` runs it. It is a [ReplicaNode] configured
/// by [PrimaryOptions].
///
/// @deprecated use [ReplicaNode] with the role `PRIMARY`
@Deprecated
public final class PrimaryNode extends DelegatingSide {
    private PrimaryNode(ReplicaNode node) {
        super(node);
    }

    /// Starts a primary, and returns once it has joined its secondary and serves its guest. With a full
    /// resync, that is when the copy has begun.
    ///
    /// @throws IOException if it cannot start
    public static PrimaryNode start(PrimaryOptions options) throws IOException, InterruptedException {
        return new PrimaryNode(ReplicaNode.start(NodeOptions.builder(options.name(), options.disks())
                .role(Role.PRIMARY)
                .peer(options.secondary(), options.secondaryMonitor())
                .export(options.export())
                .monitor(options.monitor())
                .state(options.state())
                .sync(options.sync())
                .onPeerLoss(options.onPeerLoss())
                .autoResync(options.autoResync())
                .ioTimeout(options.ioTimeout())
                .checkpoints(options.checkpoints())
                .arbiter(options.arbiter())
                .force(options.force())
                .insecure(options.insecure())
                .tls(options.tls())
                .build()));
    }

    @Override
    public long grow(String disk, long bytes) throws QmpException {
        throw fixedSize();
    }

    @Override
    public Pause lastPause() {
        try {
            return node().lastPause();
        } catch (QmpException e) {
            throw new IllegalStateException("a node with the role primary is never demoted", e);
        }
    }
}
