package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.RoleChange;
import java.util.Optional;

/// What started a promotion.
public enum Trigger {
    /// `colo failover`.
    OPERATOR,
    /// The primary's silence.
    SILENCE,
    /// Role negotiation.
    NEGOTIATION,
    /// A primary that has stopped serving and cannot be joined at once.
    HANDOVER,
    /// A primary that has ended its session cleanly in order to stop.
    STOP,
    /// A primary that has left cleanly and waits to be joined.
    SWITCHOVER;

    /// Makes a node whose new record is durable the primary.
    ///
    /// @param target where the failover goes, for the log
    public void promote(Transition<?> t, String target) {
        switch (this) {
            case OPERATOR -> t.changeRole(Role.PRIMARY, RoleChange.OPERATOR, target + ", ordered by an operator");
            case SILENCE ->
                t.changeRole(
                        Role.PRIMARY,
                        RoleChange.FAILOVER,
                        target + ", because the primary is silent and the arbiter agrees");
            case HANDOVER ->
                t.changeRole(Role.PRIMARY, RoleChange.HANDOVER, target + ", because the primary has stopped serving");
            case STOP -> t.changeRole(Role.PRIMARY, RoleChange.STOP, target + ", because the primary was stopped");
            case SWITCHOVER -> t.changeRole(Role.PRIMARY, RoleChange.SWITCHOVER, "switchover");
            case NEGOTIATION -> t.changeRole(Role.PRIMARY, RoleChange.START, "no other node can have newer writes");
        }
        t.node.restarted = false;
        t.node.formerLeaseNanos = 0;
        t.node.lostUnflushedWrites = false;
        t.node.error = Optional.empty();
    }

    /// Whether the old primary may still hold its read lease, unless the promotion is forced.
    public boolean waitsForLease(Transition<?> t) {
        return t.settings.arbitrated()
                && (this == OPERATOR || this == SILENCE)
                && t.silentNanos() <= t.node.leaseNanos();
    }
}
