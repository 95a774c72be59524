package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Claim;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;

/// Frees a running pair from a grant that the arbiter has stored for its generation, and that no node has used: its
/// reply was lost, or the node crashed. Such a grant would prevent the other node's claim.
///
/// The primary cannot tell the secondary's unused grant from one that the secondary is about to use, so it leaves the
/// decision to the secondary by requesting a checkpoint. A secondary that has been promoted rejects the request. One
/// that accepts it moves the pair to an epoch above the grant's, where the grant prevents no claim of the primary.
final class UnusedGrant {
    private UnusedGrant() {}

    /// Handles the grant that a primary has read. The arbiter is read every second, so a busy node can skip one.
    static void settle(PairTransition t, Claim.Grant grant) {
        boolean runningIdle = t.node.state == State.RUNNING && t.node.isIdle();
        if (!runningIdle || !t.isOwnGeneration(grant.generation())) {
            return;
        }
        boolean isOwnGrant = grant.role() == Role.PRIMARY || grant.node().equals(Optional.of(t.node.id));
        if (isOwnGrant) {
            // Only a new generation makes the secondary eligible again. It begins with the resync that follows.
            PrimarySide.lost(t, "the arbiter holds an unused grant of this node, which would prevent a failover");
        } else if (grant.epoch() >= t.record().epoch() && t.node.mode != Mode.COLO) {
            // In colo mode the manager's next checkpoint has this effect.
            Checkpoint.begin(t, Requester.SELF);
        }
    }
}
