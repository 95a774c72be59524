package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.CopyStatus;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.MemberStatus.Condition;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Settings;
import dev.lockstep.colo.machine.StartDecision;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.NodeState;
import dev.lockstep.colo.machine.core.Stamps;
import java.util.Collection;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// The state of a member.
///
/// All fields hold immutable values, except [#members] and [#recording], which are copied with the state.
public final class MemberState extends NodeState {
    /// The newest membership record that this node has seen.
    Optional<Membership> membership;

    /// The other members by name, in the order of the record.
    public Map<String, MemberPeer> members = Map.of();

    /// The exchange of the membership record with the arbiter and the state file.
    public Recording recording;

    /// The journal's boundaries, and the work on them.
    public SnapshotState snapshots;

    /// Secondary: whether it has every flushed write, but may differ from its primary in others.
    boolean reconciling;

    /// When the disk was last written before this process started, by the clock of its host; 0 if that is unknown.
    final long modifiedMillis;

    /// When this node began to run as a member.
    final long startedNanos;

    /// Whether this process has been in a session or has been the primary, so that its disk has not been restored
    /// since.
    boolean hasServed;

    /// The sweeps that a member's stop waits for.
    FinalSweeps finalSweeps = FinalSweeps.NONE;

    /// How many sweeps are needed to clear the marks that it knows of.
    int sweepsLeft;

    /// For how long after the last clock event the node needs no clock event, unless another event starts something.
    long clockSlackNanos;

    /// Creates the state of a node that is about to start. Only the membership record makes it the primary.
    public MemberState(StartDecision decision, Settings settings, StoredState stored, Nonce incarnation, long nanos) {
        super(
                settings,
                incarnation,
                Role.SECONDARY,
                decision instanceof StartDecision.Follow follow ? follow.state() : State.WAITING,
                stored,
                nanos);
        startedNanos = nanos;
        boolean tampered = Stamps.mayBeTampered(stored);
        // An image that has grown and is blank was probably created again in place.
        boolean erased = stored.grown() && content != DiskContent.OWN;
        modifiedMillis = tampered || erased ? Recency.SUSPECT : stored.modifiedMillis();
        lastSynced = lastSynced.filter(_ -> !tampered && !stored.grown());
        membership = stored.enrolment().flatMap(Enrolment::membership);
        recording = new Recording(membership);
        snapshots = new SnapshotState(nanos);
    }

    /// Creates the state of a pair's node that is about to adopt its first membership record.
    public MemberState(NodeState pair) {
        super(pair);
        startedNanos = tickedNanos;
        modifiedMillis = 0;
        hasServed = pair.role == Role.PRIMARY || pair.peer.everHeard;
        membership = Optional.empty();
        recording = new Recording(membership);
        snapshots = new SnapshotState(tickedNanos);
    }

    @Override
    public MemberState copy() {
        MemberState copy = (MemberState) super.copy();
        copy.recording = recording.copy();
        copy.snapshots = snapshots.copy();
        copy.members = new LinkedHashMap<>(members);
        copy.members.replaceAll((_, member) -> member.copy());
        return copy;
    }

    @Override
    public void stored(Event.Stored event) {
        super.stored(event);
        recording.stored(event.ticket());
    }

    @Override
    public boolean hasMembers() {
        return true;
    }

    @Override
    public Mode mode() {
        return Mode.SYNC;
    }

    @Override
    public boolean forwardsClients() {
        return true;
    }

    @Override
    public Optional<Membership> membership() {
        return membership;
    }

    @Override
    public long heartbeatNanos(String member) {
        MemberPeer other = members.get(member);
        return other == null
                ? Timing.TICK_NANOS
                : Math.min(settings.heartbeatNanos(), Timing.heartbeatNanos(other.heartbeatTimeoutNanos));
    }

    @Override
    public long nextClockNanos() {
        return snapshots.attempt.isPresent() ? tickedNanos : tickedNanos + clockSlackNanos;
    }

    @Override
    public boolean isReverting() {
        return Revert.isInProgress(this);
    }

    @Override
    public Optional<String> snapshotObstacle() {
        return SnapshotCreation.obstacle(this).map(Refusal::reason);
    }

    @Override
    public Set<Nonce> incomingSnapshots() {
        return snapshots.copy.map(SnapshotCatchUp.Copy::ids).orElse(Set.of());
    }

    @Override
    public Optional<String> snapshotError() {
        return snapshots.error.map(SnapshotError::reason);
    }

    @Override
    public Optional<String> revertError() {
        return snapshots
                .error
                .filter(it -> it.kind() == SnapshotError.Kind.REVERT)
                .map(SnapshotError::reason);
    }

    @Override
    public List<Member> memberList() {
        return membership.map(Membership::members).orElse(settings.members().members());
    }

    @Override
    public List<MemberStatus> members() {
        return memberList().stream().map(this::status).toList();
    }

    private MemberStatus status(Member member) {
        String name = member.name();
        boolean promotable = membership.filter(it -> it.inSync().contains(name)).isPresent();
        MemberPeer other = members.get(name);
        if (other == null) {
            boolean primary = role == Role.PRIMARY;
            Condition own = primary || state == State.RUNNING
                    ? Condition.IN_SYNC
                    : peer.connected ? Condition.SYNCING : Condition.DISCONNECTED;
            return new MemberStatus(
                    member, primary, own, promotable, Optional.empty(), Optional.empty(), Optional.empty());
        }
        if (role == Role.PRIMARY) {
            Condition seen = other.isEqual() && promotable
                    ? Condition.IN_SYNC
                    : other.session.isPresent() ? Condition.SYNCING : Condition.DISCONNECTED;
            return new MemberStatus(
                    member,
                    false,
                    seen,
                    promotable,
                    other.session,
                    other.lastHeard(),
                    other.error.map(Refusal::reason));
        }
        boolean primary = membership.filter(it -> it.primary().equals(name)).isPresent();
        Condition seen = !primary ? Condition.UNKNOWN : peer.connected ? Condition.IN_SYNC : Condition.DISCONNECTED;
        return new MemberStatus(
                member,
                primary,
                seen,
                promotable,
                Optional.empty(),
                primary ? peer.lastHeard() : Optional.empty(),
                Optional.empty());
    }

    @Override
    public Optional<CopyStatus> copyStatus() {
        return Optional.of(new CopyStatus(
                diskState(),
                diskIdentity == DiskIdentity.CHANGED,
                restarted || lostUnflushedWrites,
                role == Role.SECONDARY && peer.connected,
                stamp,
                lacksWritesOf().toList()));
    }

    private Stream<String> lacksWritesOf() {
        if (role == Role.SECONDARY) {
            return membership.flatMap(_ -> Election.newerMember(this, tickedNanos)).stream();
        }
        return members.values().stream()
                .filter(it -> it.error
                        .filter(error -> error.code() == Refusal.Code.DIVERGED)
                        .isPresent())
                .map(it -> it.name);
    }

    @Override
    public Collection<MemberPeer> secondaries() {
        return members.values();
    }

    @Override
    protected Optional<Advice> remedy() {
        return MemberAdvice.of(this);
    }

    @Override
    protected Acknowledgement primaryRule() {
        return InSyncSet.holdReason(this).isPresent()
                ? Acknowledgement.HOLD
                : new Acknowledgement(
                        false,
                        members.values().stream()
                                .filter(it -> it.required)
                                .map(it -> it.session.orElseThrow())
                                .collect(Collectors.toSet()));
    }

    @Override
    public Optional<String> holdReason() {
        return role == Role.PRIMARY ? InSyncSet.holdReason(this) : Election.waitingFor(this);
    }

    @Override
    public boolean isInSync(Nonce session) {
        return members.values().stream().anyMatch(it -> it.isEqual() && it.session.equals(Optional.of(session)));
    }

    @Override
    public boolean inSync() {
        return diskFailure.isEmpty() && state == State.RUNNING;
    }

    @Override
    public boolean hasSuccessor() {
        return role == Role.PRIMARY && InSyncSet.hasOthers(this);
    }

    @Override
    public boolean holdsWrites() {
        return role == Role.PRIMARY
                && state != State.FAILED
                && (durable.isEmpty() || InSyncSet.holdReason(this).isPresent());
    }

    @Override
    public boolean mayRead(long nanos) {
        return role == Role.PRIMARY && state != State.FAILED && InSyncSet.grantsLease(this, nanos);
    }

    @Override
    public boolean confirms(Nonce session) {
        return super.confirms(session) && !(operation instanceof MemberOperation.Promoting);
    }

    @Override
    protected boolean isReconciling() {
        return reconciling;
    }

    @Override
    public boolean awaitsComparison() {
        return state == State.WAITING
                && role == Role.PRIMARY
                && InSyncSet.followsCrash(this)
                && InSyncSet.hasOthers(this);
    }

    /// A restarted member is a source only until a primary that has restarted too begins to serve.
    @Override
    public boolean mayRepairFrom(Nonce session) {
        boolean mayLackUnflushed = state == State.WAITING && InSyncSet.followsCrash(this);
        return isInSync(session)
                || members.values().stream()
                        .filter(it -> it.session.equals(Optional.of(session))
                                && membership.orElseThrow().inSync().contains(it.name))
                        .anyMatch(it -> it.admission()
                                .filter(admitted ->
                                        admitted.survivor() ? it.required : admitted.restarted() && mayLackUnflushed)
                                .isPresent());
    }
}
