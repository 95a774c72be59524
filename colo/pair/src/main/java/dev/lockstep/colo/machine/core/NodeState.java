package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.WriteLoss;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// The part of a node's state that both protocols have.
///
/// All fields hold immutable values, except [#peer], which is copied with the state. Only a [Transition] changes them,
/// on its own copy. The invariants beside the fields hold between steps, and [#assertInvariants] checks them at the
/// end of each.
public abstract class NodeState implements ReplicaState, Cloneable {
    /// A local disk failure.
    ///
    /// @param test the periodic test of whether the disk works again
    public record DiskFailure(String reason, PeerState.Attempt test) {}

    public final Settings settings;

    /// Identifies this process.
    public final Nonce incarnation;

    /// Identifies what this node reports of its disk. A restart or damage changes it, which voids a join that was
    /// decided on an earlier report.
    public Nonce reportId;

    public Role role;
    public State state;

    /// The record that was last asked to be stored. It is never removed, and a node that is running or syncing has one.
    public Optional<DurableRecord> record;

    /// The record that is known to be on stable storage. It differs from [#record] during a store, and is empty
    /// while there is no record.
    public Optional<DurableRecord> durable;

    public DiskIdentity diskIdentity;

    /// It is [DiskContent#OWN] from the first session, the first promotion or a forced promotion on. See [FillRule].
    public DiskContent content = DiskContent.OWN;

    public Optional<DiskFailure> diskFailure = Optional.empty();

    /// Whether the disk is damaged, and the node has not yet stored that as an idle secondary. A primary that keeps its
    /// role keeps this too. It implies a [#record].
    public boolean damaged;

    /// Whether an earlier process, or an earlier role, left the record open, so that the writes in flight
    /// at that time are unknown.
    public boolean restarted;

    /// Secondary: the read lease that an earlier process may have granted with its last heartbeat, which the present
    /// time-out need not cover. It is 0 from the first session or promotion on.
    public long formerLeaseNanos;

    /// Secondary: whether a failed flush may have dropped writes of the session.
    public boolean lostUnflushedWrites;

    /// Secondary: whether the disk has failed since the node last accepted a join, even if it has passed a test since.
    public boolean diskFailedSinceJoin;

    /// Secondary: whether `--force` allows a primary to overwrite what only this disk holds. A session or a change of
    /// role ends that, so it is false in a session and on a primary.
    public boolean allowOverwrite;

    /// Whether clients depend on this node: connections to its export, or hosts that poll it for the volume.
    public boolean hasClients;

    /// The loss that no generation of this node is marked with yet. See [LossMarking].
    public WriteLoss unmarkedLoss;

    public Optional<Ownership> owner;

    /// The ownership that was last asked to be stored.
    public Optional<Ownership> storedOwner;

    /// The ticket of the store that makes [#storedOwner] durable, or 0 if it is.
    public long ownerStore;

    /// Primary: the `Acquire` orders that wait for the store and for the secondary's confirmation. While there are
    /// any, there is an [#owner].
    public List<Long> ownerRequests = List.of();

    /// Secondary: the replies that wait for a store.
    List<SecondarySession.Confirmation> confirmations = List.of();

    /// The stamp that was last asked to be stored, or 0 if the disk has none. See [Stamps].
    public long stamp;

    /// Primary: the progress of the current round of stamps.
    Stamps.Round round;

    /// The other node of a pair. For a member it is the session with its primary, while it is a secondary.
    public PeerState peer = new PeerState();

    /// Primary: the baseline of the write-intent bitmap, which covers everything that the peer lacks. It is the
    /// generation in which the peer last held everything, or that of an unfinished resync, [Nonce#inverted].
    /// A member has the baseline of its last sweep here, in either role; see `Sweep`.
    public Optional<Nonce> lastSynced = Optional.empty();

    /// This node's name as a member. The node of a pair has one while it is being converted.
    public Optional<String> name;

    public Operation operation = new Operation.Idle();

    /// The events that wait for the operation to end, oldest first.
    public List<Event> deferred = List.of();

    /// The last fault, for the status. A node that has failed always has one.
    public Optional<String> error = Optional.empty();

    /// When the last [Event.Clock] came.
    public long tickedNanos;

    /// When the last checkpoint or sweep began.
    public long checkpointNanos;

    /// The last number that was given to a long action or a call. The numbers begin at 1, so 0 stands for none.
    public long tickets;

    protected NodeState(Settings settings, Nonce incarnation, Role role, State state, StoredState stored, long nanos) {
        this.settings = settings;
        this.incarnation = incarnation;
        reportId = incarnation;
        this.role = role;
        this.state = state;
        record = stored.record();
        content = stored.content();
        durable = record;
        unmarkedLoss = LossMarking.atStart(stored);
        owner = stored.owner();
        storedOwner = owner;
        stamp = stored.stamp();
        if (record.filter(it -> it.standing() == Standing.FOLLOWING).isPresent()) {
            formerLeaseNanos = stored.leaseNanos() == 0 ? Timing.UNKNOWN_TIMEOUT_NANOS : stored.leaseNanos();
        }
        round = Stamps.Round.due(nanos);
        name = stored.enrolment()
                .map(Enrolment::name)
                .or(() -> settings.members().self());
        diskIdentity = record.isEmpty() ? DiskIdentity.SAME : stored.disk();
        tickedNanos = nanos;
        checkpointNanos = nanos;
        peer.heardNanos = nanos;
        peer.probe = PeerState.Attempt.waiting(nanos - Timing.PROBE_NANOS);
        lastSynced = stored.lastSynced().filter(_ -> record.isPresent() && diskIdentity == DiskIdentity.SAME);
    }

    /// Creates a state that continues from that of another protocol.
    protected NodeState(NodeState other) {
        settings = other.settings;
        incarnation = other.incarnation;
        reportId = other.reportId;
        role = other.role;
        state = other.state;
        record = other.record;
        durable = other.durable;
        diskIdentity = other.diskIdentity;
        diskFailure = other.diskFailure;
        damaged = other.damaged;
        restarted = other.restarted;
        formerLeaseNanos = other.formerLeaseNanos;
        lostUnflushedWrites = other.lostUnflushedWrites;
        allowOverwrite = other.allowOverwrite;
        hasClients = other.hasClients;
        unmarkedLoss = other.unmarkedLoss;
        owner = other.owner;
        storedOwner = other.storedOwner;
        ownerStore = other.ownerStore;
        ownerRequests = other.ownerRequests;
        confirmations = other.confirmations;
        stamp = other.stamp;
        round = other.round;
        peer = other.peer;
        lastSynced = other.lastSynced;
        name = other.name;
        operation = other.operation;
        deferred = other.deferred;
        error = other.error;
        tickedNanos = other.tickedNanos;
        checkpointNanos = other.checkpointNanos;
        tickets = other.tickets;
    }

    /// Returns a copy that a [Transition] may change.
    public NodeState copy() {
        try {
            NodeState copy = (NodeState) clone();
            copy.peer = peer.copy();
            return copy;
        } catch (CloneNotSupportedException e) {
            throw new AssertionError(e);
        }
    }

    /// Asserts what the comments of the fields state.
    protected void assertInvariants() {
        assert record.isPresent() || (state != State.RUNNING && state != State.SYNCING) : state + " without a record";
        assert record.isPresent() || durable.isEmpty() : "a durable record that was never stored";
        assert record.isPresent() || !damaged : "damage without a record";
        assert !allowOverwrite || (role == Role.SECONDARY && peer.session.isEmpty()) : "--force has outlived its use";
        assert owner.isPresent() || ownerRequests.isEmpty() : "orders wait for no owner";
        assert error.isPresent() || state != State.FAILED : "failed without an error";
        peer.assertInvariants();
        secondaries().forEach(PeerState::assertInvariants);
    }

    /// Notes that the record does not describe the disk, so that the write-intent bitmap does not either.
    public void distrustDisk() {
        diskIdentity = DiskIdentity.CHANGED;
        lastSynced = Optional.empty();
    }

    /// Takes over the ownership that a peer has reported, if it is newer.
    public void learnOwner(Optional<Ownership> reported) {
        owner = Ownership.newer(owner, reported);
    }

    @Override
    public Settings settings() {
        return settings;
    }

    @Override
    public Optional<String> name() {
        return name;
    }

    /// Returns for how long a primary may read after the last heartbeat that this node has confirmed.
    public long leaseNanos() {
        return Math.max(settings.heartbeatTimeoutNanos(), formerLeaseNanos);
    }

    /// Returns the nodes that this one replicates to when it is the primary.
    public abstract Collection<? extends PeerState> secondaries();

    /// Returns the advice for a node that has not failed.
    protected abstract Optional<Advice> remedy();

    @Override
    public final Optional<Advice> advice() {
        return state == State.FAILED ? Advice.plain("fix the cause of the error, and restart this node") : remedy();
    }

    /// Returns the rule of a primary that has a durable record and has not failed.
    protected abstract Acknowledgement primaryRule();

    @Override
    public final Acknowledgement acknowledgement() {
        return role != Role.PRIMARY || state == State.FAILED || durable.isEmpty()
                ? Acknowledgement.HOLD
                : primaryRule();
    }

    /// Notes that a store is durable.
    public void stored(Event.Stored event) {
        durable = Optional.of(event.record());
        VolumeOwnership.stored(this, event.ticket());
    }

    @Override
    public long nextClockNanos() {
        return tickedNanos;
    }

    @Override
    public Map<Nonce, String> sessions() {
        Map<Nonce, String> sessions = new LinkedHashMap<>();
        if (role == Role.PRIMARY) {
            secondaries().forEach(it -> it.session.ifPresent(session -> sessions.put(session, it.name)));
        }
        return sessions;
    }

    public Optional<Enrolment> enrolment() {
        return name.map(it -> new Enrolment(it, membership()));
    }

    @Override
    public Role role() {
        return role;
    }

    @Override
    public State state() {
        return state;
    }

    @Override
    public Optional<DurableRecord> record() {
        return record;
    }

    @Override
    public long epoch() {
        return record.map(DurableRecord::epoch).orElse(0L);
    }

    @Override
    public Optional<Identity> durableIdentity() {
        return durable.map(DurableRecord::identity);
    }

    @Override
    public long durableEpoch() {
        return durable.map(DurableRecord::epoch).orElse(0L);
    }

    @Override
    public boolean hasResyncBitmap() {
        return lastSynced.isPresent();
    }

    @Override
    public Optional<Nonce> session() {
        return peer.session;
    }

    @Override
    public Optional<Ownership> owner() {
        return owner;
    }

    @Override
    public boolean isLossRecorded() {
        return LossMarking.isRecorded(this);
    }

    @Override
    public Optional<String> error() {
        return diskFailure
                .map(failure -> "the local disk has failed: " + failure.reason())
                .filter(_ -> state != State.FAILED)
                .or(() -> error)
                .or(() -> ReturnPath.error(this));
    }

    @Override
    public Optional<String> returnPathFault() {
        return ReturnPath.fault(this);
    }

    @Override
    public boolean isConnected() {
        return role == Role.PRIMARY ? secondaries().stream().allMatch(it -> it.connected) : peer.connected;
    }

    /// Whether the node waits for its first promotion or session, and reports what its peers have.
    public boolean isNew() {
        return record.isEmpty() && content != DiskContent.OWN && isIdle();
    }

    @Override
    public DiskContent content() {
        return content;
    }

    @Override
    public Optional<Long> heardNanos() {
        return peer.lastHeard().or(() -> peer.answer.map(PeerState.Answer::nanos));
    }

    @Override
    public boolean hasClients() {
        return hasClients;
    }

    @Override
    public boolean isIdle() {
        return operation instanceof Operation.Idle;
    }

    @Override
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

    @Override
    public boolean confirms(Nonce session) {
        return peer.session.equals(Optional.of(session));
    }

    /// Whether the record is known to describe this disk.
    public boolean knowsDisk() {
        return diskIdentity == DiskIdentity.SAME;
    }

    /// Returns the value for [dev.lockstep.colo.machine.Message.Known#record].
    public Optional<DurableRecord> reportedRecord() {
        return record;
    }

    /// Returns the value for [dev.lockstep.colo.machine.Message.Known#sameDisk].
    public boolean isDiskUnchanged() {
        return knowsDisk();
    }

    /// Whether this is a secondary that has an unproven disk beside those of its record.
    boolean followsWithAddedDisk() {
        return role == Role.SECONDARY && content != DiskContent.OWN && knowsDisk() && !isDiskUnchanged();
    }

    /// Whether a secondary's disk stays usable during its resync.
    protected boolean isReconciling() {
        return false;
    }
}
