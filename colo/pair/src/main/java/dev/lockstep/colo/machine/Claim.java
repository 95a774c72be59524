package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Event.FailureSource;
import java.util.Optional;

/// A node's request to the arbiter to continue alone from a history that its peer holds too. Only one of
/// the two nodes is granted it.
///
/// @param history what both nodes hold
/// @param role the node's role in that history
/// @param node the ID of the node
public record Claim(Identity history, Role role, Terms terms, Optional<Nonce> node) {
    /// The conditions for granting a claim.
    public enum Terms {
        /// Unless the peer has been granted its claim, or a primary holds a lease. The peer is fenced first.
        IF_PRIMARY_IS_GONE,
        /// Unless the peer has been granted its claim, or a primary holds a lease. The peer has ended its session
        /// cleanly, so it is not fenced.
        IF_PRIMARY_HAS_LEFT,
        /// Unless the peer has been granted its claim, for which it has had time. The peer is fenced first.
        IF_PRIMARY_IS_SILENT,
        /// Unless the peer has been granted its claim.
        UNLESS_TAKEN,
        /// Always: the operator confirms that the peer is gone.
        IN_ANY_CASE;

        /// Whether the fence command runs before the claim is granted.
        public boolean fencesPeer() {
            return this == IF_PRIMARY_IS_GONE || this == IF_PRIMARY_IS_SILENT;
        }

        /// Whether a primary's lease prevents the claim.
        public boolean yieldsToLease() {
            return this == IF_PRIMARY_IS_GONE || this == IF_PRIMARY_HAS_LEFT;
        }
    }

    /// What the arbiter stores of the last claim that it granted.
    ///
    /// @param node empty if an earlier release has stored the grant
    public record Grant(Nonce generation, long epoch, Role role, Optional<Nonce> node) {}

    /// Returns the grant that the arbiter stores together with a membership record. It prevents the claims of a pair.
    public static Grant closingGrant(Identity history) {
        return new Grant(history.generation(), Long.MAX_VALUE, Role.PRIMARY, Optional.empty());
    }

    /// Whether a first membership record may be stored for a history: neither node of the pair has been granted a
    /// claim to it.
    public static boolean allowsMembers(Identity history, Optional<Grant> last) {
        return last.filter(it -> it.epoch() >= history.epoch() && it.epoch() != Long.MAX_VALUE)
                .isEmpty();
    }

    /// Returns what the arbiter stores if it grants this claim.
    public Grant grant() {
        return new Grant(history.generation(), history.epoch(), role, node);
    }

    /// Returns what prevents this claim. A claim that was granted is granted again, because the reply may
    /// have been lost. Each history that both nodes hold has a higher epoch than those before it.
    ///
    /// @param last the last grant
    /// @param leased whether a primary holds a lease
    public Optional<FailureSource> obstacle(Optional<Grant> last, boolean leased) {
        if (terms == Terms.IN_ANY_CASE || last.filter(this::isOurs).isPresent()) {
            return Optional.empty();
        }
        if (last.filter(this::isPreventedBy).isPresent()) {
            return Optional.of(FailureSource.PEER_PROMOTED);
        }
        return leased && terms.yieldsToLease() ? Optional.of(FailureSource.ARBITER) : Optional.empty();
    }

    /// Within a generation, a primary's epoch passes that of its peer's grant only if the peer has accepted a session
    /// or a checkpoint instead of using the grant. The reverse does not hold: a secondary can be ahead.
    private boolean isPreventedBy(Grant grant) {
        return grant.epoch() >= history.epoch() || (isOfSameHistory(grant) && role == Role.SECONDARY);
    }

    private boolean isOfSameHistory(Grant grant) {
        return grant.generation().equals(history.generation());
    }

    /// After a failed swap of the roles, both nodes can have the same role in one generation.
    private boolean isOurs(Grant grant) {
        return isOfSameHistory(grant)
                && grant.role() == role
                && (node.isEmpty() || grant.node().isEmpty() || node.equals(grant.node()));
    }
}
