package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;

/// The state of one node's state machine, as the runtime reads it.
///
/// A state that a step has returned never changes, so any thread may read it. Each protocol has one implementation. A
/// default method answers a question that concerns only the other protocol.
public interface ReplicaState {
    /// Returns what must have happened before a write or a flush is acknowledged.
    Acknowledgement acknowledgement();

    /// Returns what an operator can do; empty if the node needs no operator, or its error says what to do.
    Optional<Advice> advice();

    /// Returns what is known about the data on this node's disks.
    DiskContent content();

    Settings settings();

    /// Whether the volume has a membership record, or is configured to get one.
    boolean hasMembers();

    default Optional<Membership> membership() {
        return Optional.empty();
    }

    /// Returns this node's name as a member.
    Optional<String> name();

    /// Returns all members, from the record or else from the configuration; nothing for a pair.
    default List<Member> memberList() {
        return List.of();
    }

    /// Returns the state of every member; nothing for a pair.
    default List<MemberStatus> members() {
        return List.of();
    }

    /// Returns what a member's disk has; nothing for a pair.
    default Optional<CopyStatus> copyStatus() {
        return Optional.empty();
    }

    /// Returns the time until which a member that only exchanges heartbeats needs no [Event.Clock].
    long nextClockNanos();

    /// Returns the interval of heartbeats that suits the time-outs of this primary and of a secondary.
    default long heartbeatNanos(String member) {
        return Timing.TICK_NANOS;
    }

    /// Returns the sessions of a primary, each with the name of its member.
    Map<Nonce, String> sessions();

    /// Whether the disk of a primary's session is known to be equal to the primary's.
    boolean isInSync(Nonce session);

    /// Whether a range that the primary's disk cannot read may be taken from the disk of a session.
    default boolean mayRepairFrom(Nonce session) {
        return isInSync(session);
    }

    /// Whether a member has every acknowledged write. An older block could match a checksum whose update was lost.
    default boolean isCurrent() {
        return role() == Role.PRIMARY || (inSync() && isConnected());
    }

    /// Whether no resync is going to choose between this member's blocks and another's.
    default boolean isReconciled() {
        return role() == Role.SECONDARY
                ? inSync()
                : state() != State.WAITING
                        && diskState() != DiskState.FAILED
                        && members().stream()
                                .allMatch(it -> !it.promotable() || it.condition() == MemberStatus.Condition.IN_SYNC);
    }

    /// Whether reads wait until a primary that has crashed has compared its disk with another member's. Only that
    /// tells damage in a marked region from a write.
    default boolean awaitsComparison() {
        return false;
    }

    /// Returns what a volume with members waits for, as far as this node knows; empty if it can be written to.
    default Optional<String> holdReason() {
        return Optional.empty();
    }

    /// Returns what this node does as the primary when it loses its secondary.
    default OnPeerLoss onPeerLoss() {
        return settings().onPeerLoss(mode());
    }

    /// Whether the secondary of a pair has been asked to stop, and accepts no failover without force until it exits.
    default boolean isStopping() {
        return false;
    }

    /// Whether a primary keeps its clients away, because the volume is being reverted.
    default boolean isReverting() {
        return false;
    }

    /// Returns why a snapshot cannot be prepared on this node now.
    default Optional<String> snapshotObstacle() {
        return Optional.of("a pair has no snapshots");
    }

    /// Returns the snapshots that this member is copying from another.
    default Set<Nonce> incomingSnapshots() {
        return Set.of();
    }

    /// Returns why the last copy, deletion or revert of a snapshot failed, until one succeeds or is no longer needed.
    default Optional<String> snapshotError() {
        return Optional.empty();
    }

    /// Returns the [#snapshotError] if it is that of a revert.
    default Optional<String> revertError() {
        return Optional.empty();
    }

    Role role();

    State state();

    /// Returns the mode in effect, which a primary may have adopted from its secondary.
    Mode mode();

    /// Returns the record that was last asked to be stored.
    Optional<DurableRecord> record();

    /// Returns the epoch of the record, or 0 without one.
    long epoch();

    /// Returns the history that is on stable storage.
    Optional<Identity> durableIdentity();

    /// Returns the epoch that is on stable storage, or 0 without a record.
    long durableEpoch();

    /// Whether a primary's write-intent bitmap covers everything that its last peer lacks.
    boolean hasResyncBitmap();

    Optional<Nonce> session();

    Optional<Ownership> owner();

    /// Whether [#durableIdentity] shows every loss of acknowledged writes. Until then, no flush of the volume
    /// may succeed.
    boolean isLossRecorded();

    /// Returns how full the secondary's buffers are, on a primary that knows it.
    default Optional<BufferUse> peerBuffers() {
        return Optional.empty();
    }

    /// Returns what is wrong with the node.
    Optional<String> error();

    /// Returns why the secondary of a connected pair cannot connect to its primary.
    Optional<String> returnPathFault();

    /// Whether the peer is in the session and was heard within the heartbeat time-out. For a primary with members: all
    /// of them.
    boolean isConnected();

    /// Returns when the peer was last heard; empty if this process has never heard it.
    Optional<Long> heardNanos();

    default Standby standby() {
        return Standby.NONE;
    }

    boolean hasClients();

    default boolean isSplitBrain() {
        return false;
    }

    /// Whether no operation is in progress.
    boolean isIdle();

    DiskState diskState();

    /// Whether this node's disk is known to hold what the pair last agreed on.
    boolean inSync();

    /// Whether a primary can hand its role to a secondary that has every acknowledged write.
    boolean hasSuccessor();

    /// Whether a primary has lost its peer and may not acknowledge writes without it.
    boolean holdsWrites();

    /// Whether a primary may answer a read at a time, because its peer cannot have been promoted yet.
    ///
    /// With an arbiter, a primary that shares its history holds a lease that each confirmed heartbeat
    /// extends. The secondary waits out that lease before it is promoted. Without an arbiter the
    /// operator fences the primary.
    boolean mayRead(long nanos);

    /// Whether a primary keeps its lease at the arbiter.
    default boolean keepsLease() {
        return false;
    }

    /// Whether a secondary confirms heartbeats of a session, which extends the primary's read lease.
    boolean confirms(Nonce session);

    /// Whether a secondary has a checkpoint to show to a guest, or to fail over to.
    default boolean hasCheckpoint() {
        return false;
    }

    /// Whether clients of a secondary are forwarded to the primary.
    boolean forwardsClients();

    /// Whether clients of a secondary are guests that run ahead on the active disk.
    default boolean runsGuestsAhead() {
        return false;
    }

    /// Returns why the node's export refuses a new client.
    default Optional<String> clientRefusal() {
        return Optional.empty();
    }

    /// Returns where a failover goes whose order names no target. It differs from the target of an automatic failover
    /// only after an interrupted resync, and when a commit is repeated.
    default FailoverTo defaultTarget() {
        return FailoverTo.LATEST;
    }
}
