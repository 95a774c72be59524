package dev.lockstep.colo.machine;

import java.util.Optional;

/// What a start command does with the stored state. `docs/design/stored-states.md` has the table.
public sealed interface StartDecision {
    /// Asks the secondary, and lets [JoinDecision] decide. Durable buffers from an earlier time as a
    /// secondary stay untouched until the record says that this node is the primary.
    ///
    /// @param alone whether the disk may be served without a peer if the secondary is unreachable
    record Join(boolean alone) implements StartDecision {
        private static final Join OR_SERVE_ALONE = new Join(true);
        private static final Join OR_EXIT = new Join(false);
    }

    /// Waits for a primary, in this state.
    record Follow(State state) implements StartDecision {}

    /// Continues as a primary without a peer: `degraded`, or `failing-over` while buffers remain to be committed.
    record ServeOn(State state) implements StartDecision {}

    /// Does not start.
    record Refuse(String reason) implements StartDecision {}

    /// Decides on a start.
    ///
    /// @param role the role that the command names; empty for a node that chooses its role itself
    static StartDecision decide(StoredState stored, Optional<Role> role, boolean force) {
        Optional<DurableRecord> record = stored.record();
        StartDecision decision;
        if (role.equals(Optional.of(Role.PRIMARY))) {
            decision = asPrimary(record, force);
        } else if (role.isEmpty()
                && !force
                && record.filter(it -> it.standing() == Standing.ALONE).isPresent()) {
            decision = new ServeOn(State.DEGRADED);
        } else {
            decision = asSecondary(record, force);
        }
        // During a failover, the data of a blank disk may still be in the buffers.
        boolean isBlank = stored.content().looksBlank() && !decision.equals(new ServeOn(State.FAILING_OVER));
        if (force || (stored.disk() != DiskIdentity.CHANGED && !isBlank)) {
            return decision;
        }
        // Serving a replaced disk would show other data than the clients wrote, and a blank one may hide the peer's.
        return switch (decision) {
            case Join _ -> Join.OR_EXIT;
            case ServeOn _ -> new Follow(State.WAITING);
            case Follow _, Refuse _ -> decision;
        };
    }

    /// Whether a former primary takes the role again, because its peer has no newer history.
    static boolean isPrimaryAgain(DurableRecord ours, Optional<DurableRecord> theirs) {
        return ours.role() == Role.PRIMARY
                && !isBehind(ours, theirs)
                && theirs.filter(other -> other.standing() == Standing.INCONSISTENT
                                || (other.role() == Role.SECONDARY
                                        && ours.identity().contains(other.identity()))
                                || (other.isShared() && ours.identity().descendsFrom(other.identity())))
                        .isPresent();
    }

    /// Whether the peer has been through checkpoints that this node does not know of, as after this node was
    /// restored to an older state. The peer may be one ahead because a reply was lost, and another one if
    /// it then accepted a resync that this node did not store.
    static boolean isBehind(DurableRecord ours, Optional<DurableRecord> theirs) {
        return theirs.filter(
                        other -> other.epoch() > ours.epoch() + (other.standing() == Standing.INCONSISTENT ? 2 : 1))
                .isPresent();
    }

    private static StartDecision asPrimary(Optional<DurableRecord> stored, boolean force) {
        if (stored.isEmpty()) {
            return new Join(force);
        }
        DurableRecord record = stored.get();
        return switch (record.standing()) {
            case PAIRED, CHECKPOINTING -> new Join(force);
            case ALONE, PROMOTED -> Join.OR_SERVE_ALONE;
            case FAILING_OVER ->
                record.volatileBuffers()
                        ? ifForced(force, Join.OR_SERVE_ALONE, lostBuffers())
                        : new Refuse(
                                "this disk is in the middle of a failover; start it with `lockstep colo secondary`, which completes the failover");
            case FOLLOWING ->
                record.open()
                        ? ifForced(
                                force,
                                Join.OR_SERVE_ALONE,
                                "this disk is a secondary whose session was open, so its primary may be ahead of it")
                        : new Join(force);
            case STALE -> ifForced(force, Join.OR_SERVE_ALONE, "this disk is outdated");
            case INCONSISTENT -> ifForced(force, Join.OR_SERVE_ALONE, "this disk is inconsistent");
        };
    }

    private static StartDecision asSecondary(Optional<DurableRecord> stored, boolean force) {
        if (stored.isEmpty()) {
            return new Follow(State.WAITING);
        }
        DurableRecord record = stored.get();
        return switch (record.standing()) {
            case PAIRED, CHECKPOINTING -> new Follow(State.WAITING);
            case ALONE -> ifForced(force, new Follow(State.WAITING), "this disk is newer than its peer");
            case PROMOTED -> force ? new Follow(State.WAITING) : new ServeOn(State.DEGRADED);
            case FAILING_OVER ->
                record.volatileBuffers()
                        ? ifForced(force, new Follow(State.INCONSISTENT), lostBuffers())
                        : new ServeOn(State.FAILING_OVER);
            case FOLLOWING -> new Follow(record.open() ? State.DEGRADED : State.WAITING);
            case STALE -> new Follow(State.STALE);
            case INCONSISTENT -> new Follow(State.INCONSISTENT);
        };
    }

    private static StartDecision ifForced(boolean force, StartDecision outcome, String reason) {
        return force ? outcome : new Refuse(reason + "; start it in its own role, or pass --force");
    }

    private static String lostBuffers() {
        return "a failover was interrupted while it was committing volatile buffers, so this disk holds neither the checkpoint nor the latest writes";
    }
}
