package dev.lockstep.colo.machine;

/// The role and disk state that a node stores in its [DurableRecord]. The constants' names are part of
/// the state file's format.
public enum Standing {
    /// A primary whose peer has every acknowledged write.
    PAIRED(Role.PRIMARY),
    /// A paired primary that has requested a checkpoint and has not stored the outcome.
    CHECKPOINTING(Role.PRIMARY),
    /// A primary whose peer is out of sync: lost, being resynchronised, or never joined.
    ALONE(Role.PRIMARY),
    /// A secondary that is becoming the primary and is still committing its buffers to its disk.
    FAILING_OVER(Role.PRIMARY),
    /// A former secondary that serves without a replica after a failover.
    PROMOTED(Role.PRIMARY),
    /// A secondary that had every acknowledged write when it was last in a session.
    FOLLOWING(Role.SECONDARY),
    /// An outdated secondary: its primary has reported that it continued alone.
    STALE(Role.SECONDARY),
    /// A secondary whose disk is inconsistent, because a resync has begun and is not complete.
    INCONSISTENT(Role.SECONDARY);

    private final Role role;

    Standing(Role role) {
        this.role = role;
    }

    /// Returns the role of a node with this standing.
    public Role role() {
        return role;
    }
}
