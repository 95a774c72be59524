package dev.lockstep.colo.secondary;

import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.DelegatingSide;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.colo.node.ReplicaNode;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;

/// A node that starts as the secondary, as `lockstep colo secondary` runs it. It is a [ReplicaNode]
/// configured by [SecondaryOptions].
///
/// @deprecated use [ReplicaNode] with the role `SECONDARY`
@Deprecated
public final class SecondaryNode extends DelegatingSide {
    private SecondaryNode(ReplicaNode node) {
        super(node);
    }

    /// Starts a secondary, or the primary that a failover has made of it.
    ///
    /// @throws IOException if it cannot start
    public static SecondaryNode start(SecondaryOptions options) throws IOException {
        return new SecondaryNode(start(builder(options)));
    }

    static ReplicaNode start(NodeOptions.Builder options) throws IOException {
        try {
            return ReplicaNode.start(options.build());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("the start was interrupted", e);
        }
    }

    static NodeOptions.Builder builder(SecondaryOptions options) {
        NodeOptions.Builder builder = NodeOptions.builder(options.name(), options.disks())
                .defaultMode(Mode.COLO)
                .buffers(options.buffers())
                .bufferLimit(options.bufferLimitBytes())
                .listen(options.listen())
                .export(options.export())
                .monitor(options.monitor())
                .state(options.state())
                .onPeerLoss(options.onPeerLoss())
                .ioTimeout(options.ioTimeout())
                .checkpoints(options.checkpoints())
                .arbiter(options.arbiter())
                .keepDiverged(options.keepDiverged())
                .force(options.force())
                .insecure(options.insecure())
                .tls(options.tls());
        SecondaryOptions.Partner partner = options.partner();
        return partner == null ? builder.role(Role.SECONDARY) : builder.peer(partner.target(), partner.monitor());
    }

    /// Returns the address that a primary replicates to, with the port that was chosen.
    public NbdUri targetExport() {
        return node().targetExport();
    }
}
