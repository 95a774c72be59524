package dev.lockstep.colo.machine;

import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The whole state of one node's state machine.
///
/// A state that [Machine] has returned never changes, so any thread may read it. Each step changes a
/// copy. All fields hold immutable values, except [#peer] and [#members], which are copied with it.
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

    /// Primary: the [Order.Acquire]s that wait for the store and for the secondary's confirmation.
    List<Long> ownerRequests = List.of();

    /// The other node of a pair. For a member it is the session with its primary, while it is a secondary.
    PeerState peer = new PeerState();

    /// This node's name as a member.
    Optional<String> name;

    /// The newest membership record that this node has seen.
    Optional<Membership> membership;

    /// The other members by name, in the order of the record.
    Map<String, MemberState> members = Map.of();

    /// The exchange of the membership record with the arbiter and the state file.
    Recording recording;

    /// Secondary with members: whether it has every acknowledged write, but may differ from its primary in others.
    boolean reconciling;

    /// Primary with members: how many sweeps are needed to clear the marks that it knows of.
    int sweepsLeft;

    Operation operation = new Operation.Idle();

    /// The events that wait for the operation to end.
    List<Event> deferred = List.of();

    Optional<String> error = Optional.empty();

    /// When the last [Event.Clock] came.
    long tickedNanos;

    /// For how long after that the node needs no clock event, unless another event starts something.
    long clockSlackNanos;

    /// When the last checkpoint or sweep began.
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
        name = stored.enrolment()
                .map(Enrolment::name)
                .or(() -> settings.members().self());
        membership = stored.enrolment().flatMap(Enrolment::membership);
        recording = new Recording(membership);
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
            copy.recording = recording.copy();
            if (!members.isEmpty()) {
                copy.members = new LinkedHashMap<>(members);
                copy.members.replaceAll((_, member) -> member.copy());
            }
            return copy;
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }

    public Settings settings() {
        return settings;
    }

    RolePolicy policy() {
        return hasMembers() ? MemberRole.POLICY : RolePolicy.of(settings);
    }

    /// Whether the volume has a membership record, or is configured to get one.
    public boolean hasMembers() {
        return membership.isPresent() || settings.members().self().isPresent();
    }

    public Optional<Membership> membership() {
        return membership;
    }

    /// Returns this node's name as a member.
    public Optional<String> name() {
        return name;
    }

    /// Returns all members, from the record or else from the configuration; nothing for a pair.
    public List<Member> memberList() {
        return membership
                .map(Membership::members)
                .orElse(hasMembers() ? settings.members().members() : List.of());
    }

    /// Returns the state of every member; nothing for a pair.
    public List<MemberStatus> members() {
        return MemberStatus.of(this);
    }

    /// Returns the nodes that this one replicates to when it is the primary.
    Collection<? extends PeerState> secondaries() {
        return hasMembers() ? members.values() : List.of(peer);
    }

    /// Returns the time until which a member that only exchanges heartbeats needs no [Event.Clock].
    public long nextClockNanos() {
        return tickedNanos + clockSlackNanos;
    }

    /// Returns the interval of heartbeats that suits the time-outs of this primary and of a secondary.
    public long heartbeatNanos(String member) {
        MemberState other = members.get(member);
        return other == null
                ? Timing.TICK_NANOS
                : Math.min(settings.heartbeatNanos(), Timing.heartbeatNanos(other.heartbeatTimeoutNanos));
    }

    /// Returns the sessions of a primary, each with the name of its member.
    public Map<Nonce, String> sessions() {
        Map<Nonce, String> sessions = new LinkedHashMap<>();
        if (role == Role.PRIMARY) {
            secondaries().forEach(it -> it.session.ifPresent(session -> sessions.put(session, it.name)));
        }
        return sessions;
    }

    /// Whether the disk of a primary's session is known to be equal to the primary's.
    public boolean isInSync(Nonce session) {
        return hasMembers()
                ? members.values().stream().anyMatch(it -> it.isEqual() && it.session.equals(Optional.of(session)))
                : state == State.RUNNING && peer.session.equals(Optional.of(session));
    }

    /// Returns what a volume with members waits for, as far as this node knows; empty if it can be written to.
    public Optional<String> holdReason() {
        if (!hasMembers()) {
            return Optional.empty();
        }
        return role == Role.PRIMARY ? InSyncSet.holdReason(this) : Election.waitingFor(this);
    }

    Optional<Enrolment> enrolment() {
        return name.map(it -> new Enrolment(it, membership));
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

    /// Whether the peer is in the session and was heard within the heartbeat time-out. For a primary with members: all
    /// of them.
    public boolean isConnected() {
        return role == Role.PRIMARY ? secondaries().stream().allMatch(it -> it.connected) : peer.connected;
    }

    /// Returns when the peer was last heard; empty if this process has never heard it.
    public Optional<Long> heardNanos() {
        return peer.lastHeard();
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
                state == State.RUNNING
                        ? DiskState.UP_TO_DATE
                        : state == State.STALE ? DiskState.OUTDATED : DiskState.CONSISTENT;
        };
    }

    /// Whether this node's disk is known to hold what the pair last agreed on.
    public boolean inSync() {
        return diskFailure.isEmpty()
                && switch (state) {
                    case RUNNING -> true;
                    case WAITING -> record.isPresent() && !record.get().open() && !hasMembers();
                    case SYNCING, DEGRADED, FAILING_OVER, STALE, INCONSISTENT, FAILED -> false;
                };
    }

    /// Whether a primary can hand its role to a secondary that has every acknowledged write.
    public boolean hasSuccessor() {
        return role == Role.PRIMARY
                && (hasMembers() ? InSyncSet.hasOthers(this) : state == State.RUNNING && policy().handsOver(settings));
    }

    /// Whether a primary has lost its peer and may not acknowledge writes without it.
    public boolean holdsWrites() {
        return role == Role.PRIMARY
                && (state == State.DEGRADED || (hasMembers() && state != State.FAILED))
                && Acknowledgement.of(this).holds();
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
        if (hasMembers()) {
            return InSyncSet.grantsLease(this, nanos);
        }
        if (!settings.arbitrated()
                || !(record.filter(DurableRecord::isShared).isPresent()
                        || durable.filter(DurableRecord::isShared).isPresent())) {
            return true;
        }
        return peer.grantsLease(nanos, settings);
    }

    /// Whether a primary keeps its lease at the arbiter.
    public boolean keepsLease() {
        return role == Role.PRIMARY
                && !hasMembers()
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
