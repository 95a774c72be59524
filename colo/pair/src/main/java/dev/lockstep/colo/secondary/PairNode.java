package dev.lockstep.colo.secondary;

import dev.lockstep.colo.SecondaryOptions;
import dev.lockstep.colo.node.DelegatingSide;
import dev.lockstep.colo.node.ReplicaNode;
import java.io.IOException;
import java.util.Objects;

/// A node that chooses its role itself, as `lockstep colo node` runs it. It is a [ReplicaNode] configured
/// by [SecondaryOptions] with a partner.
///
/// @deprecated use [ReplicaNode] with a peer and no role
@Deprecated
public final class PairNode extends DelegatingSide {
    private PairNode(ReplicaNode node) {
        super(node);
    }

    /// Starts a node.
    ///
    /// @throws IOException if it cannot start
    public static PairNode start(SecondaryOptions options) throws IOException {
        Objects.requireNonNull(options.partner(), "a PairNode needs a partner");
        return new PairNode(SecondaryNode.start(SecondaryNode.builder(options)));
    }
}
