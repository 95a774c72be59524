package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Optional;
import java.util.Set;

/// A member's progress in storing the membership record, at the arbiter and in its state file. It is part of a
/// [MemberState], and changes only on the copy that a [MemberTransition] owns.
public final class Recording implements Cloneable {
    /// A change that has been sent to the arbiter. A primary repeats it until it knows the outcome.
    ///
    /// @param attempt the compare-and-swap, which is `refused` after a failure
    public record Proposal(Membership next, Identity history, PeerState.Attempt attempt, Requester requester) {}

    /// What the arbiter holds instead of the node's record, after it has lost data.
    record Regression(Optional<Membership> stored) {}

    /// The record that is known to be in the state file.
    Optional<Membership> durable;

    /// The record that was last asked to be stored, and the ticket of that store.
    Optional<Membership> storing;

    long storeTicket;
    public Optional<Proposal> proposal = Optional.empty();
    Optional<Regression> regression = Optional.empty();

    /// The members that are equal to this one, from a handover until the promotion is complete.
    Set<String> equal = Set.of();

    /// The previous primary, during a promotion.
    Optional<String> predecessor = Optional.empty();

    /// Primary: whether an operator has allowed it to continue below the minimum, until that is reached again.
    public boolean overridden;

    Recording(Optional<Membership> stored) {
        durable = stored;
        storing = stored;
    }

    /// Notes that a store, which includes the membership record, has begun.
    void storing(Optional<Membership> membership, long ticket) {
        if (!membership.equals(storing)) {
            storing = membership;
            storeTicket = ticket;
        }
    }

    /// Notes that a store is durable.
    void stored(long ticket) {
        if (ticket == storeTicket) {
            durable = storing;
        }
    }

    Recording copy() {
        try {
            return (Recording) clone();
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }
}
