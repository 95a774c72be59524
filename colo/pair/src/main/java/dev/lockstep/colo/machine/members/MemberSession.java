package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.MemberStatus;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.FillRule;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Stamps;
import dev.lockstep.colo.machine.core.VolumeOwnership;
import dev.lockstep.colo.machine.members.MemberPeer.Stage;
import java.util.Optional;
import java.util.Set;

/// The primary's session with one member, from the first query until the disks are equal. The sessions of different
/// members proceed independently of each other and of the node's operation.
///
/// A survivor is a member of the in-sync set that has not restarted. It has every acknowledged write, so it is required
/// as soon as it is attached, and its resync only settles the writes that were in flight. Any other member is required
/// after its resync. One that has restarted still has every flushed write, and stays promotable while it is in the set.
/// A member that was last synchronised by a crashed primary, which this node has not followed, counts as restarted.
final class MemberSession {
    /// How many sessions in a row may fail before the pause between them grows.
    private static final int QUICK_SESSIONS = 3;

    /// The pause grows to 16 s.
    private static final int DOUBLINGS_MAX = 4;

    /// How long writes wait for a member from the announcement of its restart.
    private static final long RESTART_NANOS = 15 * Timing.RETRY_NANOS;

    private MemberSession() {}

    /// Takes the steps that wait for no event.
    static void proceed(MemberTransition t, MemberPeer member) {
        if (member.stage == Stage.ABSENT && t.nanos - member.retryNanos >= 0) {
            Message.Query query = Message.Query.BEFORE_JOIN;
            member.await(Stage.QUERYING, t.send(member.name, member.force ? query : query.comparing(t.node.content)));
        } else if (member.stage == Stage.FLUSHED
                && !VolumeOwnership.isPending(t, member)
                && !Stamps.isPending(t, member)) {
            Identity joined = member.join.orElseThrow().identity();
            member.await(
                    Stage.COMPLETING,
                    t.send(
                            member.name,
                            new Message.Checkpoint(
                                    member.session.orElseThrow(), joined.generation(), joined.epoch() + 1)));
        }
    }

    /// Handles the outcome of the call or action that a session waits for.
    static void advance(MemberTransition t, MemberPeer member, Event outcome) {
        if (member.isEqual()
                && outcome instanceof Event.Refused(long _, Refusal refusal)
                && refusal.code() == Refusal.Code.OTHER) {
            // A member that misses a sweep only keeps its marks.
            equal(t, member);
            return;
        }
        Optional<String> failure = outcome.failure();
        if (failure.isPresent()) {
            // The operator's consent does not cover the drive with which an absent member returns much later.
            member.force &= t.nanos - member.forcedNanos < t.settings.heartbeatTimeoutNanos();
            lose(t, member, outcome instanceof Event.Refused refused ? refused.refusal() : Refusal.of(failure.get()));
            return;
        }
        Message.Reply reply = outcome instanceof Event.Replied replied ? replied.reply() : new Message.Acknowledged();
        switch (member.stage) {
            case QUERYING -> join(t, member, (Message.Known) reply);
            case JOINING -> attach(t, member, (Message.Joined) reply);
            case ATTACHING -> attached(t, member);
            case FLUSHING -> member.await(Stage.FLUSHED, 0);
            case COMPLETING -> equal(t, member);
            case EQUAL -> member.ticket = 0;
            case ABSENT, COPYING, FLUSHED -> {}
        }
    }

    private static void join(MemberTransition t, MemberPeer member, Message.Known known) {
        Identity ours = t.record().identity();
        boolean sameVolume = known.record()
                .filter(it -> it.identity().pair().equals(ours.pair()))
                .isPresent();
        if (sameVolume) {
            known.view().flatMap(it -> it.enrolment().membership()).ifPresent(it -> MembershipUpdates.learn(t, it));
            if (t.node.role != Role.PRIMARY || member.stage != Stage.QUERYING) {
                return;
            }
        }
        Message.Details details = known.details();
        if (details.mode().mode() != Mode.SYNC || !t.hasRandom()) {
            lose(t, member, "it does not run in sync mode");
            return;
        }
        if (sameVolume) {
            t.node.owner = Ownership.newer(t.node.owner, details.owner());
        }
        if (sameVolume && !mayOverwrite(t, member, known)) {
            return;
        }
        Optional<String> obstacle = FillRule.obstacle(t.node, member, known, FillRule.RESYNC_REMEDY);
        if (obstacle.isPresent() && !member.force) {
            lose(t, member, obstacle.get());
            return;
        }
        boolean current = sameVolume
                && t.membership().inSync().contains(member.name)
                && !Recency.isOlder(t.node, known)
                && !Lineage.isBehind(t.node.stamp, Stamps.of(known));
        boolean survivor = current
                && details.upToDate()
                && !Recency.hasOwnLoss(known.record().orElseThrow().identity(), ours);
        boolean restarted = current && !survivor && Recency.hasCopy(known);
        if (restarted
                && t.membership().minimum() == 1
                && t.node.state == State.WAITING
                && InSyncSet.followsCrash(t.node)) {
            // After a crash of all members, writes wait for the comparison. Otherwise the volume would depend on one
            // disk.
            if (member.join.isEmpty()) {
                member.droppableNanos = t.nanos + t.settings.ioTimeoutNanos();
            }
        } else if (!survivor) {
            member.droppableNanos = t.nanos;
        }
        long epoch = 1
                + Math.max(
                        ours.epoch(), known.record().map(DurableRecord::epoch).orElse(0L));
        Message.Join join = new Message.Join(
                t.random(),
                known.incarnation(),
                Optional.empty(),
                survivor && member.equalAtSwitchover ? SyncMode.NONE : SyncMode.FULL,
                member.force || known.content() == DiskContent.EXPENDABLE,
                ours.at(epoch),
                Optional.of(
                        new Message.Admission(t.membership(), member.name, Sweep.last(t.node), survivor, restarted)),
                Optional.empty());
        member.join = Optional.of(join);
        member.incomplete = !sameVolume || !Recency.hasCopy(known);
        member.heartbeatTimeoutNanos = details.heartbeatTimeoutNanos();
        member.confirmedNanos = t.nanos;
        member.await(Stage.JOINING, t.send(member.name, join));
    }

    /// Returns whether a member may be resynchronised from this node, and otherwise ends the attempt. Only a restore of
    /// a host or of etcd prevents it.
    private static boolean mayOverwrite(MemberTransition t, MemberPeer member, Message.Known known) {
        boolean keeps = !member.force
                && !known.allowOverwrite()
                && Recency.hasCopy(known)
                && Recency.hasOtherWrites(t.node, known);
        if (keeps && t.node.state == State.WAITING && Recency.isNewer(t.node, known)) {
            Demotion.depose(t, member.name + " has newer writes");
        } else if (keeps) {
            lose(t, member, new Refusal(Refusal.Code.DIVERGED, MemberStatus.DIVERGED));
        } else if (known.record()
                .orElseThrow()
                .identity()
                .descendsFrom(t.record().identity())) {
            // The member rejects this generation. The next election begins a new one.
            Demotion.depose(t, member.name + " has followed a primary that the membership record no longer names");
        } else {
            return true;
        }
        return false;
    }

    private static void attach(MemberTransition t, MemberPeer member, Message.Joined joined) {
        Nonce session = member.join.orElseThrow().session();
        member.beginSession(session, t.nanos);
        member.regions = joined.marks().map(Diverged::regions);
        member.announced = member.admission().orElseThrow().membership().snapshots();
        member.force = false;
        member.error = Optional.empty();
        member.await(Stage.ATTACHING, t.start(ticket -> new Action.Attach(ticket, member.name, session)));
    }

    private static void attached(MemberTransition t, MemberPeer member) {
        Message.Join join = member.join.orElseThrow();
        if (join.admission().orElseThrow().survivor()) {
            if (!t.membership().inSync().contains(member.name)) {
                lose(t, member, "it joined after the primary had continued without it");
                return;
            }
            member.required = true;
        }
        member.equalAtSwitchover = false;
        if (join.sync() == SyncMode.NONE) {
            equal(t, member);
        } else {
            member.await(Stage.COPYING, 0);
            t.act(new Action.StartCopy(join.session(), member.regions, member.incomplete));
        }
        member.regions = Optional.empty();
    }

    /// Handles the end of a copy. The flush fails if the member has missed a write before it became required.
    static void copied(MemberTransition t, MemberPeer member) {
        if (member.stage == Stage.COPYING) {
            if (t.node.awaitsComparison() && t.node.members.values().stream().noneMatch(it -> it.required)) {
                awaitOtherComparisons(t);
            }
            member.required = true;
            member.await(
                    Stage.FLUSHING,
                    t.start(ticket -> new Action.FlushMembers(ticket, Set.of(member.session.orElseThrow()))));
        }
    }

    /// After a crash of all members, their comparisons end at about the same time. A short wait keeps the slower ones
    /// promotable, and saves two changes of the membership record for each.
    private static void awaitOtherComparisons(MemberTransition t) {
        long until = t.nanos + t.settings.heartbeatTimeoutNanos();
        for (MemberPeer other : t.node.members.values()) {
            if (other.stage != Stage.ABSENT
                    && until - other.droppableNanos > 0
                    && other.admission().filter(Message.Admission::restarted).isPresent()) {
                other.droppableNanos = until;
            }
        }
    }

    private static void equal(MemberTransition t, MemberPeer member) {
        if (!member.isEqual()) {
            member.awaitedUntilNanos = t.nanos;
        }
        member.await(Stage.EQUAL, 0);
        member.failedSessions = 0;
        Sweep.expectMarks(t);
    }

    /// Ends a session, or the attempt at one, because of a fault.
    static void lose(MemberTransition t, MemberPeer member, String reason) {
        lose(t, member, Refusal.of(reason));
    }

    private static void lose(MemberTransition t, MemberPeer member, Refusal cause) {
        String reason = cause.reason();
        boolean established = member.session.isPresent();
        if (established || member.error.isEmpty()) {
            t.warn((established ? "lost the member %s: %s" : "cannot join the member %s: %s")
                    .formatted(member.name, reason));
        }
        if (established) {
            member.droppableNanos = t.nanos;
            member.failedSessions++;
        }
        end(t, member, reason);
        member.error = Optional.of(cause);
        // A member that is being added is about to start, and one that has left the in-sync set may be away for long.
        long pause = t.membership().newcomers().contains(member.name) || member.isAwaited(t.nanos)
                ? Timing.PROBE_NANOS
                : 2 * t.settings.heartbeatNanos();
        boolean hasFailed = established && !member.isAwaited(t.nanos);
        member.retryNanos = t.nanos + Math.max(pause, hasFailed ? sessionPauseNanos(t, member) : 0);
    }

    /// A member whose resync keeps failing, as on a full disk, is tried less often unless writes wait for it.
    private static long sessionPauseNanos(MemberTransition t, MemberPeer member) {
        int doublings = InSyncSet.holdReason(t.node).isPresent() ? 0 : member.failedSessions - QUICK_SESSIONS;
        return Timing.RETRY_NANOS << Math.clamp(doublings, 0, DOUBLINGS_MAX);
    }

    /// Ends a session, or the attempt at one.
    static void end(MemberTransition t, MemberPeer member, String reason) {
        if (member.session.isPresent()) {
            t.act(new Action.FailRemote(member.session, reason));
            member.equalAtSwitchover = false;
        }
        member.endSession();
        member.required = false;
        member.ownerCall = 0;
        member.announceCall = 0;
        Stamps.forget(member);
        member.replicatedOwner = Optional.empty();
        member.await(Stage.ABSENT, 0);
    }

    /// Gives a member without a session the time to join before it is removed from the in-sync set.
    static void expect(MemberTransition t, MemberPeer member) {
        member.retryNanos = t.nanos;
        member.droppableNanos = t.nanos + 2 * t.settings.heartbeatTimeoutNanos();
    }

    /// Carries out [dev.lockstep.colo.machine.Order.AwaitRestart], in either role.
    static void awaitRestart(MemberTransition t, Requester requester, String name) {
        MemberPeer member = t.node.members.get(name);
        if (member == null) {
            t.reject(requester, name + " is not another member");
        } else {
            member.awaitedUntilNanos = t.nanos + RESTART_NANOS;
            t.accept(requester);
        }
    }

    /// Takes over the session of a running pair's primary.
    static void continueFromPair(MemberTransition t, MemberPeer member) {
        member.session = t.peer.session;
        member.heard(t.peer.heardNanos);
        member.confirmedNanos = t.peer.confirmedNanos;
        member.heartbeatTimeoutNanos = t.peer.heartbeatTimeoutNanos;
        member.required = true;
        member.await(Stage.EQUAL, 0);
        t.peer.endSession();
        Sweep.expectMarks(t);
    }
}
