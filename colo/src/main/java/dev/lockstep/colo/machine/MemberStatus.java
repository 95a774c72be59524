package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Locale;
import java.util.Optional;

/// One member as a node sees it. Only the primary knows the state of every member.
///
/// @param promotable whether the membership record counts the member as having every acknowledged write
/// @param session the member's session, on the primary
/// @param heardNanos when this node last heard the member
/// @param error why the primary's last session with the member ended or did not begin
/// @hidden
public record MemberStatus(
        Member member,
        boolean primary,
        Condition condition,
        boolean promotable,
        Optional<Nonce> session,
        Optional<Long> heardNanos,
        Optional<String> error) {
    /// How a member's disk relates to the primary's.
    public enum Condition {
        /// It is the primary's disk, or is equal to it and receives every write.
        IN_SYNC,
        /// It is being resynchronised or reconciled.
        SYNCING,
        /// The member has no session.
        DISCONNECTED,
        /// This node is a secondary, and has no session with the member.
        UNKNOWN;

        /// Returns the name used in the status.
        public String label() {
            return name().toLowerCase(Locale.ROOT).replace('_', '-');
        }
    }

    /// Returns every member of a node's volume; nothing for a pair.
    static List<MemberStatus> of(ReplicaState node) {
        return node.memberList().stream().map(member -> of(node, member)).toList();
    }

    private static MemberStatus of(ReplicaState node, Member member) {
        String name = member.name();
        boolean promotable =
                node.membership.filter(it -> it.inSync().contains(name)).isPresent();
        MemberState other = node.members.get(name);
        if (other == null) {
            boolean primary = node.role == Role.PRIMARY;
            Condition own = primary || node.state == State.RUNNING
                    ? Condition.IN_SYNC
                    : node.peer.connected ? Condition.SYNCING : Condition.DISCONNECTED;
            return new MemberStatus(
                    member, primary, own, promotable, Optional.empty(), Optional.empty(), Optional.empty());
        }
        if (node.role == Role.PRIMARY) {
            Condition seen = other.isEqual() && promotable
                    ? Condition.IN_SYNC
                    : other.session.isPresent() ? Condition.SYNCING : Condition.DISCONNECTED;
            return new MemberStatus(member, false, seen, promotable, other.session, other.lastHeard(), other.error);
        }
        boolean primary =
                node.membership.filter(it -> it.primary().equals(name)).isPresent();
        Condition seen =
                !primary ? Condition.UNKNOWN : node.peer.connected ? Condition.IN_SYNC : Condition.DISCONNECTED;
        return new MemberStatus(
                member,
                primary,
                seen,
                promotable,
                Optional.empty(),
                primary ? node.peer.lastHeard() : Optional.empty(),
                Optional.empty());
    }
}
