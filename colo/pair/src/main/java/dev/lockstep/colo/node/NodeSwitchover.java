package dev.lockstep.colo.node;

import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.primary.PrimaryExecutor;
import dev.lockstep.qmp.QmpException;
import java.util.Map;
import java.util.Optional;

/// Carries out a switchover on the primary. The work that needs no held client comes first.
final class NodeSwitchover {
    private NodeSwitchover() {}

    /// Returns when the node is in sync again as a secondary.
    ///
    /// @param wanted the member that takes the role; empty for any
    static void run(NodeOptions options, NodeExecutor executor, Optional<String> wanted) throws QmpException {
        Actor actor = executor.actor();
        String fault = actor.arbiterFault();
        if (fault != null && actor.node().role() == Role.PRIMARY) {
            throw new QmpException("the peer could not take over: " + fault);
        }
        PrimaryExecutor primary = executor.path().primary();
        Optional<String> successor = successor(actor.node(), wanted);
        try {
            if (primary != null && options.settings.negotiates() && successor.isPresent()) {
                executor.peer().announceSwitchover(successor.get());
                primary.flushAhead();
            }
            actor.order(new Order.Switchover(actor.node().hasMembers() ? wanted.or(() -> successor) : wanted));
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new QmpException("interrupted while waiting for the switchover");
        } finally {
            if (primary != null) {
                primary.unthrottle();
            }
        }
        boolean _ = actor.await(
                node -> node.state() == State.RUNNING
                        || wanted.filter(_ -> node.role() == Role.PRIMARY).isPresent(),
                options.ioTimeout.toNanos());
    }

    /// Returns a peer that is in sync, and is the wanted one if there is one.
    private static Optional<String> successor(ReplicaState node, Optional<String> wanted) {
        return node.sessions().entrySet().stream()
                .filter(it -> node.isInSync(it.getKey())
                        && wanted.orElse(it.getValue()).equals(it.getValue()))
                .map(Map.Entry::getValue)
                .findFirst();
    }
}
