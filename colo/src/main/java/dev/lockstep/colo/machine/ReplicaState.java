package dev.lockstep.colo.machine;

import java.util.List;
import java.util.Optional;

/// The whole state of one node's state machine.
///
/// A state that [Machine] has returned never changes, so any thread may read it. Each step changes a
/// copy. All fields hold immutable values, except [#peer], which is copied with it.
///
/// @hidden
public final class ReplicaState implements Cloneable {
    /// A local disk failure.
    ///
    /// @param test the periodic test of whether the disk works again
    record DiskFailure(String reason, PeerState.Attempt test) {}

    final Settings settings;

    /// Identifies this process.
    final Nonce incarnation;

    Role role;
    State state;
    Mode mode;

    /// The record that was last asked to be stored.
    Optional<DurableRecord> record;

    /// The record that is known to be on stable storage. It differs from [#record] during a store.
    Optional<DurableRecord> durable;

    DiskIdentity diskIdentity;
    Optional<DiskFailure> diskFailure = Optional.empty();

    /// Whether an earlier process, or an earlier role, left the record open, so that the writes in flight
    /// at that time are unknown.
    boolean restarted;

    /// The size of the regions that the write-intent bitmap marked when the process started.
    final long markedBytesAtStart;

    /// Secondary: whether a failed flush may have dropped writes of the session.
    boolean lostUnflushedWrites;

    /// Secondary: whether `--force` allows a primary to overwrite what only this disk holds.
    boolean allowOverwrite;

    /// Secondary: whether the buffers show the disk as it was before the resync that made it inconsistent.
    boolean hasPreSyncSnapshot;

    /// Secondary: whether a client of its export has written since the checkpoint.
    boolean guestWrote;

    /// Whether clients depend on this node: connections to its export, or hosts that poll it for the volume.
    boolean hasClients;

    /// Secondary: whether a guest has run on the active disk since the session began.
    boolean hadGuest;

    /// Secondary: whether guests are refused until a manager takes a checkpoint, because the ones that
    /// would reconnect remember another disk.
    boolean guestsBlocked;

    Standby standby = Standby.NONE;

    /// Secondary: the [Order.Supervise#COMMIT_MEMORY] that waits for the primary's request.
    Optional<Requester> memoryRequest = Optional.empty();

    /// The loss that no generation of this node is marked with yet. See [LossMarking].
    WriteLoss unmarkedLoss;

    Optional<Ownership> owner;

    /// The ownership that was last asked to be stored.
    Optional<Ownership> storedOwner;

    /// The ticket of the store that makes [#storedOwner] durable, or 0 if it is.
    long ownerStore;

    /// Primary: the ownership that the secondary of this session has confirmed.
    Optional<Ownership> replicatedOwner = Optional.empty();

    /// Primary: the number of the [Message.SetOwner] in flight, or 0.
    long ownerCall;

    /// Primary: the [Order.Acquire]s that wait for the store and for the secondary's confirmation.
    List<Long> ownerRequests = List.of();

    PeerState peer = new PeerState();
    Operation operation = new Operation.Idle();

    /// The events that wait for the operation to end.
    List<Event> deferred = List.of();

    Optional<String> error = Optional.empty();

    /// When the last [Event.Clock] came.
    long tickedNanos;

    /// When the last checkpoint began.
    long checkpointNanos;

    long tickets;

    ReplicaState(Settings settings, Nonce incarnation, Role role, State state, StoredState stored, long nanos) {
        this.settings = settings;
        this.incarnation = incarnation;
        this.role = role;
        this.state = state;
        mode = settings.mode().mode();
        record = stored.record();
        durable = record;
        unmarkedLoss = LossMarking.atStart(stored);
        owner = stored.owner();
        markedBytesAtStart = stored.markedBytes();
        storedOwner = owner;
        diskIdentity = record.isEmpty() ? DiskIdentity.SAME : stored.disk();
        tickedNanos = nanos;
        checkpointNanos = nanos;
        peer.heardNanos = nanos;
        peer.probe = PeerState.Attempt.waiting(nanos - Timing.PROBE_NANOS);
        peer.lastSynced = stored.lastSynced().filter(_ -> record.isPresent() && knowsDisk());
    }

    ReplicaState copy() {
        try {
            ReplicaState copy = (ReplicaState) clone();
            copy.peer = peer.copy();
            return copy;
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }

    public Settings settings() {
        return settings;
    }

    RolePolicy policy() {
        return RolePolicy.of(settings);
    }

    public Role role() {
        return role;
    }

    public State state() {
        return state;
    }

    /// Returns the mode in effect, which a primary may have adopted from its secondary.
    public Mode mode() {
        return mode;
    }

    /// Returns the record that was last asked to be stored.
    public Optional<DurableRecord> record() {
        return record;
    }

    /// Returns the epoch of the record, or 0 without one.
    public long epoch() {
        return record.map(DurableRecord::epoch).orElse(0L);
    }

    /// Returns the history that is on stable storage.
    public Optional<Identity> durableIdentity() {
        return durable.map(DurableRecord::identity);
    }

    /// Returns the epoch that is on stable storage, or 0 without a record.
    public long durableEpoch() {
        return durable.map(DurableRecord::epoch).orElse(0L);
    }

    /// Whether a primary's write-intent bitmap covers everything that its last peer lacks.
    public boolean hasResyncBitmap() {
        return peer.lastSynced.isPresent();
    }

    public Optional<Nonce> session() {
        return peer.session;
    }

    public Optional<Ownership> owner() {
        return owner;
    }

    /// Whether [#durableIdentity] shows every loss of acknowledged writes. Until then, no flush of the volume
    /// may succeed.
    public boolean isLossRecorded() {
        return LossMarking.isRecorded(this);
    }

    /// Returns how full the secondary's buffers are, on a primary that knows it.
    public Optional<BufferUse> peerBuffers() {
        return peer.buffers;
    }

    /// Returns what is wrong with the node.
    public Optional<String> error() {
        return diskFailure
                .map(failure -> "the local disk has failed: " + failure.reason())
                .filter(_ -> state != State.FAILED)
                .or(() -> error)
                .or(() -> ReturnPath.error(this));
    }

    /// Returns why the secondary of a connected pair cannot connect to its primary.
    public Optional<String> returnPathFault() {
        return ReturnPath.fault(this);
    }

    /// Whether the peer is in the session and was heard within the heartbeat time-out.
    public boolean isConnected() {
        return peer.connected;
    }

    /// Returns when the peer was last heard; empty if this process has never heard it.
    public Optional<Long> heardNanos() {
        return peer.everHeard ? Optional.of(peer.heardNanos) : Optional.empty();
    }

    public Standby standby() {
        return standby;
    }

    public boolean hasClients() {
        return hasClients;
    }

    public boolean isSplitBrain() {
        return peer.splitBrain;
    }

    /// Whether no operation is in progress.
    public boolean isIdle() {
        return operation instanceof Operation.Idle;
    }

    public DiskState diskState() {
        if (diskFailure.isPresent()) {
            return DiskState.FAILED;
        }
        if (role == Role.PRIMARY) {
            return record.isEmpty() || holdsWrites() ? DiskState.CONSISTENT : DiskState.UP_TO_DATE;
        }
        if (record.isEmpty() || diskIdentity == DiskIdentity.CHANGED) {
            return DiskState.INCONSISTENT;
        }
        return switch (record.get().standing()) {
            case INCONSISTENT -> DiskState.INCONSISTENT;
            case FAILING_OVER -> state == State.INCONSISTENT ? DiskState.INCONSISTENT : DiskState.CONSISTENT;
            case STALE -> DiskState.OUTDATED;
            case PAIRED, CHECKPOINTING, ALONE, PROMOTED, FOLLOWING ->
                state == State.RUNNING ? DiskState.UP_TO_DATE : DiskState.CONSISTENT;
        };
    }

    /// Whether this node's disk is known to hold what the pair last agreed on.
    public boolean inSync() {
        return diskFailure.isEmpty()
                && switch (state) {
                    case RUNNING -> true;
                    case WAITING -> record.isPresent() && !record.get().open();
                    case SYNCING, DEGRADED, FAILING_OVER, STALE, INCONSISTENT, FAILED -> false;
                };
    }

    /// Whether a primary can hand its role to a secondary that has every acknowledged write.
    public boolean hasSuccessor() {
        return role == Role.PRIMARY && state == State.RUNNING && policy().handsOver(settings);
    }

    /// Whether a primary has lost its peer and may not acknowledge writes without it.
    public boolean holdsWrites() {
        return role == Role.PRIMARY && state == State.DEGRADED && Acknowledgement.of(this) == Acknowledgement.HOLD;
    }

    /// Whether a primary may answer a read at a time, because its peer cannot have been promoted yet.
    ///
    /// With an arbiter, a primary that shares its history holds a lease that each confirmed heartbeat
    /// extends. The secondary waits out that lease before it is promoted. Without an arbiter the
    /// operator fences the primary.
    public boolean mayRead(long nanos) {
        if (role != Role.PRIMARY || state == State.FAILED) {
            return false;
        }
        if (!settings.arbitrated()
                || !(record.filter(DurableRecord::isShared).isPresent()
                        || durable.filter(DurableRecord::isShared).isPresent())) {
            return true;
        }
        long lease = Math.min(settings.heartbeatTimeoutNanos(), peer.heartbeatTimeoutNanos);
        return peer.session.isPresent() && nanos - peer.confirmedNanos < lease;
    }

    /// Whether a primary keeps its lease at the arbiter.
    public boolean keepsLease() {
        return role == Role.PRIMARY
                && record.isPresent()
                && state != State.FAILED
                && diskFailure.isEmpty()
                && (state != State.WAITING || peer.everHeard);
    }

    /// Whether a secondary confirms heartbeats of a session, which extends the primary's read lease.
    public boolean confirms(Nonce session) {
        return peer.session.equals(Optional.of(session)) && !(operation instanceof Operation.Promoting);
    }

    /// Whether the record is known to describe this disk.
    boolean knowsDisk() {
        return diskIdentity == DiskIdentity.SAME;
    }

    /// Whether a secondary has a checkpoint to show to a guest, or to fail over to.
    public boolean hasCheckpoint() {
        if (durable.isEmpty()
                || diskIdentity == DiskIdentity.CHANGED
                || (restarted && durable.get().volatileBuffers())) {
            return false;
        }
        return switch (durable.get().standing()) {
            case FOLLOWING, STALE -> mode != Mode.SYNC;
            case INCONSISTENT -> hasPreSyncSnapshot;
            case PAIRED, CHECKPOINTING, ALONE, PROMOTED, FAILING_OVER -> false;
        };
    }

    /// Whether clients of a secondary are forwarded to the primary.
    public boolean forwardsClients() {
        return policy().forwardsClients(this);
    }

    /// Whether clients of a secondary are guests that run ahead on the active disk.
    public boolean runsGuestsAhead() {
        return policy().runsGuestsAhead(this);
    }

    /// Returns why the node's export refuses a new client.
    public Optional<String> clientRefusal() {
        if (role == Role.PRIMARY || forwardsClients()) {
            return Optional.empty();
        }
        if (settings.supervised()) {
            return StandbyGuest.isAlive(this)
                    ? Optional.empty()
                    : Optional.of("this node is the secondary, and has no standby guest");
        }
        if (guestsBlocked && runsGuestsAhead()) {
            return Optional.of(
                    "this node is the secondary, and its disk has changed since its last clients were disconnected;"
                            + " connect to the primary, or take a checkpoint to admit a secondary guest");
        }
        return policy().admitsGuest(this)
                ? Optional.empty()
                : Optional.of("this node is the secondary; connect to the primary");
    }

    /// Returns where a failover goes that no operator ordered.
    ///
    /// A `colo` mode that was only inferred may belong to a pair without a VM manager. It goes back to
    /// the checkpoint only for a guest whose memory is there.
    public FailoverTo automaticTarget() {
        if (settings.supervised()) {
            return standby == Standby.READY ? FailoverTo.CHECKPOINT : FailoverTo.LATEST;
        }
        boolean managed = mode == Mode.COLO && settings.mode().source() == ModeChoice.Source.EXPLICIT;
        return managed || guestWrote || (mode == Mode.COLO && hadGuest) ? FailoverTo.CHECKPOINT : FailoverTo.LATEST;
    }
}
