package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;

/// Frees a running pair from a grant that the arbiter has stored for its generation, and that no node has used: its
/// reply was lost, or the node crashed. Such a grant would prevent the other node's claim.
final class UnusedGrant {
    private UnusedGrant() {}

    /// Handles the grant that a primary has read. The arbiter is read every second, so a busy node can skip one.
    static void settle(PairTransition t, Claim.Grant grant) {
        if (t.node.state != State.RUNNING
                || !t.node.isIdle()
                || !grant.generation().equals(t.record().identity().generation())) {
            return;
        }
        if (grant.role() == Role.PRIMARY || grant.node().equals(Optional.of(t.node.id))) {
            // Only a new generation makes the secondary eligible again. It begins with the resync that follows.
            PrimarySide.lost(t, "the arbiter holds an unused grant of this node, which would prevent a failover");
        } else if (grant.epoch() >= t.record().epoch() && t.node.mode != Mode.COLO) {
            // The secondary rejects this if it has been promoted. In colo mode the manager's next checkpoint does the
            // same.
            Checkpoint.begin(t, Requester.SELF);
        }
    }
}
