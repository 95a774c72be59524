package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Optional;
import java.util.Set;

/// A command of an operator, a manager or a client.
public sealed interface Order {
    /// Takes a checkpoint.
    record Checkpoint() implements Order {}

    /// Promotes a secondary. The caller confirms that the primary is fenced.
    record Failover(FailoverTo to, boolean force) implements Order {}

    /// Lets a primary continue without its peer. The caller confirms that the peer is gone.
    record GoAlone() implements Order {}

    /// Keeps a member that is about to restart in the in-sync set for a limited time, so that writes wait for it. A
    /// secondary applies that if it is promoted meanwhile.
    record AwaitRestart(String member) implements Order {}

    /// Resynchronises the secondary that the link points at, while the guest runs.
    record Resync(boolean force) implements Order {}

    /// Swaps the roles of a running pair.
    ///
    /// @param to the member that becomes the primary; empty for any that is in sync
    record Switchover(Optional<String> to) implements Order {}

    /// A change of the membership record. Repeating one has no effect.
    sealed interface Change extends Order {}

    /// Adds a member. A pair gets a membership record first.
    record AddMember(Member member) implements Change {}

    /// Removes a member.
    ///
    /// @param force whether writes may have to wait afterwards
    record RemoveMember(String name, boolean force) implements Change {}

    /// Replaces the addresses of the members that have these names. Their state and their marks stay as they are.
    record SetAddresses(List<Member> members) implements Change {}

    /// Sets [Membership#minReplicas].
    record SetMinReplicas(int count) implements Change {}

    /// Sets [Membership#writers].
    record SetWriters(Set<String> hosts) implements Change {}

    /// Raises the format of the record, so that the members may have journals.
    record AllowSnapshots() implements Change {}

    /// Records the intent to revert the volume, which the primary then carries out.
    ///
    /// @param snapshot empty to give up a revert, and to serve the disk as it is
    record Revert(Optional<Nonce> snapshot) implements Change {}

    /// An order that a member carries out at once, beside its operation.
    sealed interface AboutSnapshots extends Order {}

    /// Primary: runs a phase of a snapshot. [SnapshotPhase#FLUSH] continues with the commit.
    record TakeSnapshot(SnapshotPhase phase, Nonce id) implements AboutSnapshots {}

    /// Passes the catalog's snapshots to a member.
    ///
    /// @param wanted the complete snapshots, which the member copies if it lacks them
    /// @param deleted the snapshots that it removes
    record Retain(Set<Nonce> wanted, Set<Nonce> deleted) implements AboutSnapshots {
        public Retain {
            wanted = Set.copyOf(wanted);
            deleted = Set.copyOf(deleted);
        }
    }

    /// Grows a disk on both nodes. The added range reads as zeroes.
    ///
    /// @param disk the disk's name; empty for the only one
    record Resize(String disk, long bytes) implements Order {}

    /// Makes a client group the owner of the volume.
    ///
    /// @param heldTerm the term in which the group has been the owner; 0 if it never was
    record Acquire(Nonce group, long heldTerm) implements Order {}

    /// An order of the supervisor of a virtual machine. See `StandbyGuest`.
    enum Supervise implements Order {
        /// Secondary: a standby guest is about to start.
        START_STANDBY,
        /// Primary: both guests are stopped; takes a checkpoint that commits together with their memory.
        CHECKPOINT_WITH_MEMORY,
        /// Secondary: the whole memory of a checkpoint has arrived. Success is the commit point.
        COMMIT_MEMORY,
        /// Secondary: the standby guest is not to take over.
        DISCARD_STANDBY,
        /// The guest process has ended, and has no request in flight.
        GUEST_ENDED,
        /// Primary: its guest has ended; gives the role to the secondary without a last checkpoint.
        HAND_OVER
    }

    /// Stops the node cleanly.
    ///
    /// @param latestNanos until when the secondary of a running pair waits for its primary to stop too,
    ///     which avoids a resync. A member waits until then for its marks to be cleared
    record Quit(long latestNanos) implements Order {}
}
