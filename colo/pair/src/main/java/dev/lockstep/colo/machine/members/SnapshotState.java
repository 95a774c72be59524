package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Boundary;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;

/// A member's snapshots, and its work on them. It is part of a [MemberState], and changes only on the copy that a
/// [MemberTransition] owns. All fields hold immutable values.
public final class SnapshotState implements Cloneable {
    /// The boundaries of the local journal, oldest first.
    public List<Boundary> history = List.of();

    /// The snapshots that the catalog lists as complete.
    Set<Nonce> wanted = Set.of();

    /// The snapshots that the catalog has a tombstone for.
    Set<Nonce> deleted = Set.of();

    /// Primary: the snapshot or anchor that is being taken.
    public Optional<SnapshotCreation.Attempt> attempt = Optional.empty();

    /// Primary: the ticket of the action that drains the clients for that attempt, or 0.
    long quiesceTicket;

    /// Secondary: its part in the last attempt of a primary.
    Optional<SnapshotParticipant.Part> part = Optional.empty();

    /// The copy of missing snapshots that is in progress.
    Optional<SnapshotCatchUp.Copy> copy = Optional.empty();

    /// The anchors that this node keeps for the copies of other members, by their names.
    Map<String, SnapshotCatchUp.Loan> loans = Map.of();

    /// How many members have been tried since the last copy succeeded, and from when the next may be.
    int failedCopies;

    long copyNanos;

    /// How often the copy from the present holder has been interrupted.
    int interruptions;

    /// When the last transfer began.
    long transferNanos;

    /// Until when the holder of an interrupted transfer is awaited.
    OptionalLong holderDeadline = OptionalLong.empty();

    /// The deletion that is in progress.
    Optional<SnapshotDeletion.Running> deletion = Optional.empty();

    /// The boundaries whose deletion has failed, and from when they are tried again.
    Set<Nonce> undeletable = Set.of();

    long deletionNanos;

    /// Primary: the ticket of the action that writes a snapshot back, or 0.
    long revertTicket;

    /// Primary: the intent that this action was started for. It has been carried out if the ticket is 0.
    Optional<Membership.Snapshots> reverted = Optional.empty();

    /// Primary: from when a revert that has failed is tried again.
    long revertNanos;

    /// Why the last copy, deletion or revert failed, until one succeeds.
    Optional<SnapshotError> error = Optional.empty();

    SnapshotState(long nanos) {
        copyNanos = nanos;
        deletionNanos = nanos;
        revertNanos = nanos;
    }

    /// Whether the journal has a committed snapshot.
    boolean holds(Nonce id) {
        return history.contains(new Boundary(id, Boundary.Kind.SNAPSHOT));
    }

    /// Whether an ID has been used before, as far as this node knows.
    boolean isUsed(Nonce id) {
        return deleted.contains(id) || history.stream().anyMatch(it -> it.id().equals(id));
    }

    SnapshotState copy() {
        try {
            return (SnapshotState) clone();
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }
}
