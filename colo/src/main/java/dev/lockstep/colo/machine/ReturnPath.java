package dev.lockstep.colo.machine;

import java.util.Optional;

/// Tracks whether the secondary can connect to its primary. Replication does not need that direction, but a switchover,
/// forwarding and the resync after a failover do.
final class ReturnPath {
    static final String REMEDY = "allow connections from the secondary's host to the primary's --listen and --monitor,"
            + " and check the secondary's --peer and --peer-monitor";

    private ReturnPath() {}

    static void tested(Transition t, Event.ReturnPathTested test) {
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
    static Optional<String> fault(ReplicaState node) {
        return node.peer
                .returnPath
                .filter(test -> node.peer.connected && node.peer.session.equals(Optional.of(test.session())))
                .flatMap(Event.ReturnPathTested::fault);
    }

    /// Describes the fault for the status of either node.
    static Optional<String> error(ReplicaState node) {
        return fault(node)
                .map(reason ->
                        "the secondary cannot connect to the primary, so the roles cannot be swapped: " + reason);
    }
}
