package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Event;
import java.util.Optional;

/// Tracks whether the secondary can connect to its primary. Replication does not need that direction, but a switchover,
/// forwarding and the resync after a failover do.
public final class ReturnPath {
    public static final String REMEDY =
            "allow connections from the secondary's host to the primary's --listen and --monitor,"
                    + " and check the secondary's --peer and --peer-monitor";

    private ReturnPath() {}

    public static void tested(Transition<?> t, Event.ReturnPathTested test) {
        if (!t.peer.session.equals(Optional.of(test.session()))) {
            return;
        }
        boolean known = fault(t.node).isPresent();
        t.peer.returnPath = Optional.of(test);
        if (!known) {
            error(t.node).ifPresent(t::warn);
        }
    }

    /// Returns why the secondary of a connected pair cannot connect to its primary.
    public static Optional<String> fault(NodeState node) {
        return node.peer
                .returnPath
                .filter(test -> node.peer.connected && node.peer.session.equals(Optional.of(test.session())))
                .flatMap(Event.ReturnPathTested::fault);
    }

    /// Describes the fault for the status of either node.
    public static Optional<String> error(NodeState node) {
        return fault(node)
                .map(reason ->
                        "the secondary cannot connect to the primary, so the roles cannot be swapped: " + reason);
    }
}
