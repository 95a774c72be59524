package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.BufferUse;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DiskState;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Stamps;
import java.util.Collection;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/// The state of a pair's node.
///
/// The invariants beside the fields hold between steps; see [#assertInvariants].
public final class PairState extends NodeState {
    Mode mode;

    /// The size of the regions that the write-intent bitmap marked when the process started.
    final long markedBytesAtStart;

    /// Identifies the node in its claims, across restarts.
    final Nonce id;

    /// Secondary: whether the buffers show the disk as it was before the resync that made it inconsistent. False on a
    /// primary.
    boolean hasPreSyncSnapshot;

    /// The checkpoint that durable buffers held when the process started. It stays usable if the mode is `sync` now,
    /// because the buffers may have the only copy of a second guest's writes.
    private final Optional<Identity> storedCheckpoint;

    /// Secondary: whether a client of its export has written since the checkpoint. False on a primary.
    public boolean guestWrote;

    /// What is known of a guest that runs on the active disk.
    enum Guest {
        /// There is no client, and each one of this session has closed the disk.
        NONE,
        CONNECTED,

        /// A connection of this session has broken, so its guest may still run, and reconnect.
        CUT_OFF
    }

    /// Secondary: its guest. It is `NONE` on a primary.
    Guest guest = Guest.NONE;

    /// Secondary: whether guests are refused until a manager takes a checkpoint, because the ones that
    /// would reconnect remember another disk. False on a primary.
    boolean guestsBlocked;

    /// Secondary: the state of its standby guest. A primary has none.
    Standby standby = Standby.NONE;

    /// Secondary: the `COMMIT_MEMORY` order that waits for the primary's request. There is one only while the standby
    /// guest is alive.
    Optional<Requester> memoryRequest = Optional.empty();

    /// Primary: how full the secondary's buffers were at its last heartbeat. Empty on a secondary.
    Optional<BufferUse> peerBuffers = Optional.empty();

    /// Primary: the pending notice to a lost peer that it is outdated. Empty on a secondary, during a join and in a
    /// session, so that the reply to a notice is never applied to a later session.
    public Optional<PeerState.Attempt> outdateNotice = Optional.empty();

    /// Primary: what the secondary of the last session knows about the end of that session.
    PeerLoss.Ending ending = PeerLoss.Ending.UNANNOUNCED;

    /// Secondary: whether the primary of the last session holds its writes while this node is silent.
    boolean primaryHolds;

    /// Secondary: whether it was asked to stop while the pair was running. Its heartbeat replies report that.
    boolean stopping;

    /// Whether a join that should resume with the peer has failed since the last role change, so that the next attempt
    /// resynchronises.
    boolean resumeFailed;

    /// A series of joins that either node has rejected, with the reason for the last.
    record JoinRejection(long firstNanos, long lastNanos, String reason) {}

    /// Secondary: the rejected joins of a former primary, since the last role change or failure of the link.
    Optional<JoinRejection> joinRejection = Optional.empty();

    /// Secondary: whether the peer has rejected a handover since the last role change.
    boolean takeOverRefused;

    /// Whether both disks are known to have writes that the other lacks.
    boolean splitBrain;

    /// Whether another program may have changed the disk after a crash or has grown it. False in a session,
    /// because its join has dealt with that.
    boolean tampered;

    /// Primary: the session after its crash whose secondary has every flushed write, although it needs a resync.
    Optional<Nonce> recoverySession = Optional.empty();

    public PairState(Settings settings, Nonce incarnation, Role role, State state, StoredState stored, long nanos) {
        super(settings, incarnation, role, state, stored, nanos);
        id = stored.id().orElse(incarnation);
        mode = settings.mode().mode();
        storedCheckpoint = record.filter(it -> it.role() == Role.SECONDARY && it.open() && !it.volatileBuffers())
                .map(DurableRecord::identity);
        markedBytesAtStart = stored.markedBytes();
        boolean changedAfterCrash =
                mode == Mode.SYNC && stored.disk() != DiskIdentity.CHANGED && Stamps.mayBeTampered(stored);
        tampered = stored.grown() || changedAfterCrash;
        lastSynced = lastSynced.filter(_ -> !tampered);
    }

    /// Returns the state of a node that is about to start.
    ///
    /// @param decision the outcome of [StartDecision#decide], which is not a refusal
    public static PairState starting(
            StartDecision decision, Settings settings, StoredState stored, Nonce incarnation, long nanos) {
        Role role = decision instanceof StartDecision.Follow ? Role.SECONDARY : Role.PRIMARY;
        State state = switch (decision) {
            case StartDecision.Follow follow -> follow.state();
            case StartDecision.ServeOn serveOn -> serveOn.state();
            case StartDecision.Join _ -> State.WAITING;
            case StartDecision.Refuse refuse -> throw new IllegalArgumentException(refuse.reason());
        };
        return new PairState(settings, incarnation, role, state, stored, nanos);
    }

    @Override
    public PairState copy() {
        return (PairState) super.copy();
    }

    @Override
    protected void assertInvariants() {
        super.assertInvariants();
        if (role == Role.PRIMARY) {
            assert !hasPreSyncSnapshot : "a primary has a pre-sync snapshot";
            assert !guestWrote && guest == Guest.NONE && !guestsBlocked
                    : "a primary has the state of a secondary's guest";
            assert standby == Standby.NONE : "a primary has a standby guest";
        } else {
            assert peerBuffers.isEmpty() : "a secondary has its peer's buffer use";
            assert outdateNotice.isEmpty() : "a secondary outdates its peer";
        }
        boolean joiningOrJoined = operation instanceof PairOperation.Joining || peer.session.isPresent();
        assert outdateNotice.isEmpty() || !joiningOrJoined : "a notice is pending for a peer that is joined";
        assert memoryRequest.isEmpty() || StandbyGuest.isAlive(this) : "memory waits for no standby guest";
        assert !tampered || peer.session.isEmpty() : "a session with a disk that may have been changed";
    }

    /// Primary: enters the session that the secondary has accepted. This disk is the pair's reference from now on,
    /// whatever was in doubt about it.
    ///
    /// @param baseline the baseline of the write-intent bitmap; empty if the bitmap does not apply to this peer
    void beginSessionAsPrimary(Nonce session, Optional<Nonce> baseline, long nanos) {
        assert role == Role.PRIMARY && peer.session.isEmpty() : "only a primary without a session begins one";
        peer.beginSession(session, nanos);
        ending = PeerLoss.Ending.UNANNOUNCED;
        lastSynced = baseline;
        splitBrain = false;
        tampered = false;
        content = DiskContent.OWN;
        diskIdentity = DiskIdentity.SAME;
        error = Optional.empty();
    }

    /// Primary: leaves the session, and forgets what applied only to it.
    void endSessionAsPrimary() {
        peer.endSession();
        peerBuffers = Optional.empty();
        Stamps.forget(peer);
    }

    /// Primary: notes that the secondary has reported its stop, unless this node has already begun to end the session.
    void noteSecondaryStopping() {
        if (ending == PeerLoss.Ending.UNANNOUNCED) {
            ending = PeerLoss.Ending.BY_SECONDARY;
        }
    }

    /// Primary: schedules or sends the notice that the peer is outdated, or notes its rejection.
    void trackOutdateNotice(PeerState.Attempt attempt) {
        assert role == Role.PRIMARY && peer.session.isEmpty() : "only a primary without a session outdates its peer";
        outdateNotice = Optional.of(attempt);
    }

    /// Ends the notice that the peer is outdated. A reply that is still on its way is ignored.
    void endOutdateNotice() {
        outdateNotice = Optional.empty();
    }

    RolePolicy policy() {
        return RolePolicy.of(settings);
    }

    @Override
    public boolean isDiskUnchanged() {
        return knowsDisk() && !tampered;
    }

    /// Whether the record is that of a primary, whichever role the node has now.
    boolean wasPrimary() {
        return record.filter(it -> it.role() == Role.PRIMARY).isPresent();
    }

    /// Whether the record shows a clean stop, although another program has grown the disk since.
    boolean hasGrownSinceStop() {
        return tampered && record.filter(it -> !it.open()).isPresent();
    }

    @Override
    public Optional<DurableRecord> reportedRecord() {
        return hasGrownSinceStop() ? record.map(DurableRecord::opened) : record;
    }

    @Override
    public boolean hasMembers() {
        return false;
    }

    @Override
    public Collection<PeerState> secondaries() {
        return List.of(peer);
    }

    @Override
    protected Optional<Advice> remedy() {
        return PairAdvice.of(this);
    }

    /// Between the loss of a peer and the record that marks it as outdated, nothing is acknowledged that the peer
    /// lacks.
    @Override
    protected Acknowledgement primaryRule() {
        Acknowledgement both =
                peer.session.map(it -> new Acknowledgement(false, Set.of(it))).orElse(Acknowledgement.HOLD);
        return switch (durable.orElseThrow().standing()) {
            case ALONE ->
                !settings.waitsForPeer()
                        ? Acknowledgement.LOCAL_ONLY
                        : state == State.SYNCING ? both : Acknowledgement.HOLD;
            case FAILING_OVER, PROMOTED -> Acknowledgement.LOCAL_ONLY;
            case PAIRED, CHECKPOINTING -> state == State.RUNNING ? both : Acknowledgement.HOLD;
            case FOLLOWING, STALE, INCONSISTENT -> Acknowledgement.HOLD;
        };
    }

    @Override
    public boolean isInSync(Nonce session) {
        return state == State.RUNNING && peer.session.equals(Optional.of(session));
    }

    @Override
    public boolean mayRepairFrom(Nonce session) {
        return isInSync(session) || (state == State.SYNCING && recoverySession.equals(Optional.of(session)));
    }

    /// A pair's resync does not compare the regions that its checksums doubt. The verification that follows it does.
    @Override
    public boolean isReconciled() {
        return false;
    }

    @Override
    public boolean hasSuccessor() {
        return role == Role.PRIMARY && state == State.RUNNING && policy().handsOver(settings);
    }

    @Override
    public boolean holdsWrites() {
        return role == Role.PRIMARY
                && state == State.DEGRADED
                && acknowledgement().holds();
    }

    @Override
    public boolean isStopping() {
        return stopping;
    }

    @Override
    public boolean confirms(Nonce session) {
        return super.confirms(session) && !(operation instanceof PairOperation.Promoting);
    }

    @Override
    public Mode mode() {
        return mode;
    }

    @Override
    public Optional<BufferUse> peerBuffers() {
        return peerBuffers;
    }

    @Override
    public Standby standby() {
        return standby;
    }

    @Override
    public boolean isSplitBrain() {
        return splitBrain;
    }

    @Override
    public boolean inSync() {
        return diskFailure.isEmpty()
                && switch (state) {
                    case RUNNING -> true;
                    case WAITING -> record.isPresent() && !record.get().open();
                    case SYNCING, DEGRADED, FAILING_OVER, STALE, INCONSISTENT, FAILED -> false;
                };
    }

    @Override
    public boolean mayRead(long nanos) {
        if (role != Role.PRIMARY || state == State.FAILED) {
            return false;
        }

        // During a store, the peer may be promoted from either record.
        boolean shared = record.filter(DurableRecord::isShared).isPresent()
                || durable.filter(DurableRecord::isShared).isPresent();
        boolean needsLease = settings.arbitrated() && shared;
        return !needsLease || peer.grantsLease(nanos, settings);
    }

    @Override
    public boolean keepsLease() {
        if (role != Role.PRIMARY || record.isEmpty()) {
            return false;
        }
        boolean healthy = state != State.FAILED && diskFailure.isEmpty();
        boolean awaitsFirstSession = state == State.WAITING && !peer.everHeard;
        return healthy && !awaitsFirstSession;
    }

    @Override
    public boolean hasCheckpoint() {
        boolean lostBuffers =
                restarted && durable.filter(DurableRecord::volatileBuffers).isPresent();
        if (durable.isEmpty() || diskIdentity == DiskIdentity.CHANGED || lostBuffers) {
            return false;
        }
        return switch (durable.get().standing()) {
            case FOLLOWING, STALE -> mode != Mode.SYNC || storedCheckpoint.equals(durable.map(DurableRecord::identity));
            case INCONSISTENT -> hasPreSyncSnapshot;
            case PAIRED, CHECKPOINTING, ALONE, PROMOTED, FAILING_OVER -> false;
        };
    }

    @Override
    public boolean forwardsClients() {
        return policy().forwardsClients(this);
    }

    @Override
    public boolean runsGuestsAhead() {
        return policy().runsGuestsAhead(this);
    }

    @Override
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

    /// Returns where a failover goes that no operator ordered. It goes back to the checkpoint only for a second guest,
    /// whose memory is there.
    FailoverTo automaticTarget() {
        if (settings.supervised()) {
            return standby == Standby.READY ? FailoverTo.CHECKPOINT : FailoverTo.LATEST;
        }
        return guestWrote || (guest != Guest.NONE && runsGuestsAhead()) ? FailoverTo.CHECKPOINT : FailoverTo.LATEST;
    }

    @Override
    public FailoverTo defaultTarget() {
        boolean onlyCheckpointIsConsistent = diskState() == DiskState.INCONSISTENT && hasCheckpoint();
        return state == State.FAILING_OVER || onlyCheckpointIsConsistent ? FailoverTo.CHECKPOINT : automaticTarget();
    }
}
