package dev.lockstep.colo.machine;

import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// What must have happened before a primary acknowledges a write or a flush.
///
/// It depends on what is durable. Between the loss of a peer and the record that marks it as outdated, nothing is
/// acknowledged that the peer lacks.
///
/// @param holds whether nothing is acknowledged
/// @param sessions the sessions whose peers must have completed the request, besides the local disk
/// @hidden
public record Acknowledgement(boolean holds, Set<Nonce> sessions) {
    /// The local disk has completed the request.
    public static final Acknowledgement LOCAL_ONLY = new Acknowledgement(false, Set.of());

    /// Nothing is acknowledged.
    public static final Acknowledgement HOLD = new Acknowledgement(true, Set.of());

    public Acknowledgement {
        sessions = Set.copyOf(sessions);
    }

    /// Returns the rule for a node.
    public static Acknowledgement of(ReplicaState node) {
        if (node.role != Role.PRIMARY || node.state == State.FAILED || node.durable.isEmpty()) {
            return HOLD;
        }
        if (node.hasMembers()) {
            return InSyncSet.holdReason(node).isPresent()
                    ? HOLD
                    : of(node.members.values().stream().filter(it -> it.required));
        }
        return switch (node.durable.get().standing()) {
            case ALONE -> !node.settings.waitsForPeer() ? LOCAL_ONLY : node.state == State.SYNCING ? both(node) : HOLD;
            case FAILING_OVER, PROMOTED -> LOCAL_ONLY;
            case PAIRED, CHECKPOINTING -> node.state == State.RUNNING ? both(node) : HOLD;
            case FOLLOWING, STALE, INCONSISTENT -> HOLD;
        };
    }

    private static Acknowledgement both(ReplicaState node) {
        return node.peer.session.isEmpty() ? HOLD : of(Stream.of(node.peer));
    }

    private static Acknowledgement of(Stream<? extends PeerState> peers) {
        return new Acknowledgement(
                false, peers.map(it -> it.session.orElseThrow()).collect(Collectors.toSet()));
    }

    /// Whether the local disk alone suffices.
    public boolean isLocalOnly() {
        return !holds && sessions.isEmpty();
    }
}
