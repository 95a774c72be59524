package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Advice;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Lineage;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.FillRule;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Stamps;
import dev.lockstep.colo.machine.core.Trigger;
import dev.lockstep.colo.machine.members.MemberOperation.Promoting;
import dev.lockstep.colo.machine.members.MemberOperation.Promoting.Plan;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Decides when a member claims the primary role. The arbiter's compare-and-swap lets one claim succeed, and
/// [MemberPromotion] carries it out.
///
/// Safety needs only that the member is in the in-sync set. To avoid useless changes, a secondary without a primary
/// first asks the other members. It claims only if none of them is or hears a primary, if enough answer to reach the
/// minimum, and if none has writes that it may lack.
final class Election {
    /// How long the answer of a member counts.
    private static final long ANSWER_NANOS = Timing.RETRY_NANOS;

    /// For how long the modification times of the other members can outvote that of one member.
    private static final long VOTE_NANOS = 4 * Timing.REJOIN_NANOS;

    private Election() {}

    /// Whether a member's disk has every write that it completed in its last session or term.
    static boolean hasAllWrites(MemberState node) {
        return !node.restarted
                && !node.lostUnflushedWrites
                && diskObstacle(node).isEmpty();
    }

    private static Optional<String> diskObstacle(MemberState node) {
        if (node.record.isEmpty() || node.record.get().standing() == Standing.INCONSISTENT) {
            return Optional.of("this node's disk is inconsistent");
        }
        if (node.diskIdentity == DiskIdentity.CHANGED) {
            return Optional.of("this node's disk was replaced or modified since it was last in sync");
        }
        if (node.record.get().standing() == Standing.STALE) {
            return Optional.of("this node is outdated: the primary has continued without it");
        }
        return node.diskFailure.map(_ -> "this node's disk has failed");
    }

    /// Whether a member's disk has every write that was flushed in its last session or term.
    static boolean hasFlushedWrites(MemberState node) {
        return diskObstacle(node).isEmpty();
    }

    /// Returns why a member may lack writes that were flushed.
    static Optional<String> obstacle(MemberState node, long nanos) {
        return diskObstacle(node)
                .or(() -> Optional.of("this node is outdated: the primary has continued without it")
                        .filter(_ -> !isInSet(node)))
                .or(() -> newerMember(node, nanos).map(name -> "this node's disk is older than that of " + name));
    }

    static boolean isInSet(MemberState node) {
        return node.membership
                .filter(it -> it.inSync().contains(node.name.orElseThrow()))
                .isPresent();
    }

    /// Returns what a secondary without a primary waits for.
    static Optional<String> waitingFor(MemberState node) {
        if (node.peer.connected || node.membership.isEmpty() || hearsOfPrimary(node, node.tickedNanos)) {
            return Optional.empty();
        }
        Membership record = node.membership.get();
        int reachable = 1 + responders(node, node.tickedNanos).size();
        if (reachable < record.minimum()) {
            return Optional.of("%d members (the minimum), and %d %s reachable"
                    .formatted(record.minimum(), reachable, reachable == 1 ? "is" : "are"));
        }
        Optional<String> newer = newerMember(node, node.tickedNanos);
        if (newer.isPresent()) {
            return Optional.of("the promotion of %s, which has newer writes".formatted(newer.get()));
        }
        return Optional.of("the promotion of " + String.join(" or ", record.inSync()));
    }

    /// Returns a member's answer if it is recent.
    static Optional<PeerState.Answer> answer(long nanos, MemberPeer member) {
        return member.answer.filter(it -> nanos - it.nanos() <= ANSWER_NANOS);
    }

    private static boolean hearsOfPrimary(MemberState node, long nanos) {
        return node.members.values().stream().anyMatch(it -> hearsPrimary(nanos, it));
    }

    private static boolean hearsPrimary(long nanos, MemberPeer member) {
        return answer(nanos, member)
                .filter(it -> it.known().isEmpty()
                        || it.known()
                                .get()
                                .view()
                                .filter(Message.View::hearsPrimary)
                                .isPresent())
                .isPresent();
    }

    /// Returns the recent answers of the members whose disks work, by name.
    private static Map<String, Message.Known> responders(MemberState node, long nanos) {
        Map<String, Message.Known> responders = new TreeMap<>();
        for (MemberPeer member : node.members.values()) {
            answer(nanos, member)
                    .flatMap(PeerState.Answer::known)
                    .filter(it -> it.view()
                            .filter(view ->
                                    view.working() && view.enrolment().name().equals(member.name))
                            .isPresent())
                    .ifPresent(it -> responders.put(member.name, it));
        }
        return responders;
    }

    /// Handles the answers of members, and their questions to one that is elected. Returns whether the event was one.
    static boolean handle(MemberTransition t, Event event) {
        for (MemberPeer member : t.node.members.values()) {
            if (event.ends(member.probe.call())) {
                answered(t, member, event);
                return true;
            }
        }
        if (event instanceof Event.PeerRequest(long call, Message.Query _)
                && MemberPromotion.isGranted(t.node)
                && t.node.diskFailure.isEmpty()) {
            // The flush of a promotion may take longer than the other members would wait for a silent node.
            MemberPrimary.refuse(t, call);
            return true;
        }
        return false;
    }

    /// Asks the other members, and claims the role if it is time.
    static void clock(MemberTransition t) {
        if (t.peer.connected && t.node.isIdle() && t.node.recording.proposal.isPresent()) {
            // The primary is back after a claim has failed.
            t.node.recording.proposal = Optional.empty();
            t.node.error = Optional.empty();
        }
        if (t.peer.connected || (t.node.membership.isEmpty() && !t.node.isNew())) {
            t.node.members.values().forEach(member -> member.answer = member.answer.filter(_ -> !t.peer.connected));
            return;
        }
        if (t.node.membership.isPresent()
                && !isInSet(t.node)
                && (t.node.state == State.DEGRADED || t.node.state == State.WAITING)
                && t.node.isIdle()) {
            t.degradeTo(State.STALE, "the primary has continued without this member");
        }
        for (MemberPeer member : t.node.members.values()) {
            if (member.probe.call() == 0 && t.nanos - member.probe.triedNanos() >= probeNanos(t, member)) {
                ask(t, member);
            }
        }
        claimIfDue(t);
    }

    /// Ends the state `stale` of a member whose session ended before it had read the record that added it to the set.
    /// It runs after every event, so that no status has both that record and that state.
    static void proceed(MemberTransition t) {
        if (t.node.state == State.STALE
                && t.node.role != Role.PRIMARY
                && !t.peer.connected
                && t.node.isIdle()
                && isInSet(t.node)
                && hasFlushedWrites(t.node)) {
            t.become(State.DEGRADED, "the membership record has this member in sync");
        }
    }

    /// Returns the pause between two questions to a member.
    private static long probeNanos(MemberTransition t, MemberPeer member) {
        long untilTimeout = t.settings.heartbeatTimeoutNanos() - t.silentNanos();
        if (untilTimeout > Timing.PROBE_NANOS) {
            // An answer would expire before it is needed, but the first question opens the connection.
            return t.settings.heartbeatTimeoutNanos();
        }
        // A failover waits for a member that has not noticed the silence yet.
        boolean isAwaited = -untilTimeout < Timing.REJOIN_NANOS && hearsPrimary(t.nanos, member);
        return isAwaited ? 0 : Timing.PROBE_NANOS;
    }

    private static void ask(MemberTransition t, MemberPeer member) {
        Message.Query query = t.node.operation instanceof MemberOperation.Founding
                ? Message.Query.RECORD_ONLY.comparing(t.node.content)
                : Message.Query.RECORD_ONLY;
        member.probe = PeerState.Attempt.inFlight(t.send(member.name, query), t.nanos);
    }

    private static void answered(MemberTransition t, MemberPeer member, Event outcome) {
        member.probe = PeerState.Attempt.waiting(t.nanos);
        Optional<PeerState.Answer> answer = PeerState.Answer.of(outcome, t.nanos);
        Optional<Message.Known> known = answer.flatMap(PeerState.Answer::known);
        boolean foreign = known.flatMap(Message.Known::record)
                .filter(it -> !t.node.record
                        .map(ours -> ours.identity().pair())
                        .equals(Optional.of(it.identity().pair())))
                .isPresent();
        member.answer = answer.filter(_ -> !foreign || t.node.membership.isEmpty());
        if (t.node.operation instanceof MemberOperation.Founding) {
            found(t, member, known.filter(_ -> !foreign), outcome);
        } else if (!foreign && known.isPresent() && known.get().record().isPresent()) {
            t.node.owner = Ownership.newer(t.node.owner, known.get().details().owner());
            known.get()
                    .view()
                    .flatMap(it -> it.enrolment().membership())
                    .ifPresent(it -> MembershipUpdates.learn(t, it));
        }
        claimIfDue(t);
    }

    private static void claimIfDue(MemberTransition t) {
        if (t.node.isIdle()
                && !t.peer.connected
                && t.silentNanos() > t.settings.heartbeatTimeoutNanos()
                && t.peer.handover.isEmpty()
                && obstacle(t.node, t.nanos).isEmpty()
                && !hearsOfPrimary(t.node, t.nanos)) {
            Map<String, Message.Known> responders = responders(t.node, t.nanos);
            // A member that answers is a secondary, and so has no read lease.
            boolean leaseHasEnded = t.silentNanos() > t.node.leaseNanos() || responders.size() == t.node.members.size();
            if (leaseHasEnded
                    && 1 + responders.size() >= t.membership().minimum()
                    && !yieldsTo(t, responders)
                    && t.silentNanos() > delayNanos(t, responders)) {
                boolean silent =
                        t.peer.everHeard && !isSecondary(t, t.membership().primary(), responders);
                Plan plan = new Plan(t.peer.everHeard ? Trigger.SILENCE : Trigger.NEGOTIATION, false, false);
                claim(
                        t,
                        Requester.SELF,
                        plan,
                        Optional.of(t.membership().primary()).filter(_ -> silent));
            }
        }
    }

    private static boolean isSecondary(MemberTransition t, String member, Map<String, Message.Known> responders) {
        return member.equals(t.name()) || responders.containsKey(member);
    }

    /// Returns a member whose recent answer shows that this node lacks writes, whatever the membership record says.
    static Optional<String> newerMember(MemberState node, long nanos) {
        return node.members.values().stream()
                .filter(member -> answer(nanos, member)
                        .flatMap(PeerState.Answer::known)
                        .filter(it -> Recency.isNewer(node, it))
                        .isPresent())
                .map(member -> member.name)
                .findFirst();
    }

    /// Whether another member of the set can claim the role, and may have writes that this one has lost.
    private static boolean yieldsTo(MemberTransition t, Map<String, Message.Known> responders) {
        List<Message.Known> rivals = t.membership().inSync().stream()
                .flatMap(name -> Stream.ofNullable(responders.get(name)))
                .filter(it -> Recency.hasCopy(it) && !Recency.isOlder(t.node, it))
                .filter(it -> responders.values().stream()
                        .noneMatch(third -> Lineage.isBehind(Stamps.of(it), Stamps.of(third))))
                .toList();
        // Members that cannot reach each other count different votes, and could yield to each other indefinitely.
        boolean votes = t.silentNanos() < t.settings.heartbeatTimeoutNanos() + VOTE_NANOS;
        return Recency.isAnyPreferred(t.node, rivals, votes);
    }

    /// Returns for how long the primary must have been silent.
    private static long delayNanos(MemberTransition t, Map<String, Message.Known> responders) {
        Membership record = t.membership();
        long silent = record.inSync().stream()
                .filter(name -> !isSecondary(t, name, responders))
                .count();
        long timeout = t.settings.heartbeatTimeoutNanos();
        if (t.node.recording.proposal.isPresent()) {
            // The last claim has failed.
            return Math.max(
                    timeout,
                    t.node.recording.proposal.get().attempt().triedNanos() + Timing.PROBE_NANOS - t.peer.heardNanos);
        }
        if (!hasAllWrites(t.node) || !t.node.hasServed) {
            // The time before this node's start counts only if all members answer, because it did not ask them then.
            long downNanos = responders.size() < t.node.members.size() ? t.node.startedNanos - t.peer.heardNanos : 0;
            // A silent member may have later writes. If all have restarted, the last primary keeps the role.
            return timeout
                    + Math.max(0, downNanos)
                    + (silent > 0 ? Timing.REJOIN_NANOS : 0)
                    + (record.primary().equals(t.name()) ? 0 : Timing.CLAIM_HEAD_START_NANOS);
        }
        // A primary that is alive and can continue with the silent members has removed this one by then.
        boolean mayContinue = !isSecondary(t, record.primary(), responders) && silent >= record.minimum();
        return timeout
                + (mayContinue ? Timing.CLAIM_HEAD_START_NANOS : 0)
                + (isFirstInLine(t, responders) ? 0 : 2 * t.settings.heartbeatNanos());
    }

    /// Whether this member claims before the others that could. The order differs between volumes, so that the
    /// primaries of a lost host are spread, and each costs the arbiter one request.
    private static boolean isFirstInLine(MemberTransition t, Map<String, Message.Known> responders) {
        List<String> able = t.membership().inSync().stream()
                .filter(name -> name.equals(t.name())
                        || Optional.ofNullable(responders.get(name))
                                .filter(known -> known.details().upToDate())
                                .isPresent())
                .sorted()
                .toList();
        return able.get(Math.floorMod(t.record().identity().pair().low(), able.size()))
                .equals(t.name());
    }

    /// Carries out an operator's `failover`, which also founds a new volume.
    static void order(MemberTransition t, Requester requester, Order.Failover order) {
        if (order.to() == FailoverTo.CHECKPOINT) {
            t.reject(requester, "there is no checkpoint in sync mode; pass --to latest");
        } else if (t.node.record.isEmpty()) {
            beginFounding(t, requester, order.force());
        } else if (t.node.name
                .flatMap(name -> t.node.membership.flatMap(it -> it.member(name)))
                .isEmpty()) {
            t.reject(requester, "this node is not a member of the volume; see `lockstep colo status`");
        } else {
            Optional<String> obstacle = t.peer.connected || hearsOfPrimary(t.node, t.nanos)
                    ? Optional.of("the primary is still running, so run `lockstep colo switchover --to %s` there"
                            .formatted(t.name()))
                    : obstacle(t.node, t.nanos);
            if (obstacle.isPresent() && !order.force()) {
                t.reject(requester, obstacle.get() + Advice.FORCE_HINT);
            } else {
                boolean loses = obstacle(t.node, t.nanos).isPresent();
                claim(
                        t,
                        requester,
                        new Plan(Trigger.OPERATOR, order.force() && (loses || !t.peer.connected), loses),
                        Optional.empty());
            }
        }
    }

    private static void beginFounding(MemberTransition t, Requester requester, boolean force) {
        t.node.operation = new MemberOperation.Founding(requester);
        if (force || t.node.members.isEmpty()) {
            claimFirst(t);
            return;
        }
        for (MemberPeer member : t.node.members.values()) {
            member.answer = Optional.empty();
            ask(t, member);
        }
    }

    /// Founds the volume when every member has answered that it is new too.
    private static void found(MemberTransition t, MemberPeer member, Optional<Message.Known> asNew, Event outcome) {
        Optional<String> obstacle = asNew.flatMap(known -> FillRule.promotionObstacle(t.node, member, known));
        if (obstacle.isPresent()) {
            t.abort(obstacle.get());
        } else if (asNew.isEmpty()) {
            t.abort("this disk was never in a volume, and %s is not known to be new as well (%s)"
                            .formatted(member.name, outcome.failure().orElse("its disk belongs to a volume"))
                    + Advice.FORCE_HINT);
        } else if (t.node.members.values().stream().allMatch(it -> it.answer.isPresent())) {
            claimFirst(t);
        }
    }

    private static void claimFirst(MemberTransition t) {
        Membership first = Membership.first(t.name(), t.node.memberList(), t.settings.minReplicas());
        long ticket = MembershipUpdates.propose(
                t, Identity.first(t.random()), first, Requester.SELF, false, Optional.empty());
        t.node.operation = new Promoting(
                Promoting.Stage.CLAIMING,
                ticket,
                t.node.operation.requester(),
                new Plan(Trigger.NEGOTIATION, false, false));
    }

    /// Takes the role from a primary that has stopped serving.
    static void takeOver(MemberTransition t, Requester requester, Message.HandOver request) {
        Membership theirs = request.membership();
        MembershipUpdates.learn(t, theirs);
        if (!t.node.membership.equals(Optional.of(theirs)) || !isInSet(t.node) || !hasAllWrites(t.node)) {
            t.reject(requester, "the secondary's disk is not up to date, or another member has been promoted");
            return;
        }
        Trigger trigger = request.equal().contains(theirs.primary())
                ? Trigger.SWITCHOVER
                : request.equal().isEmpty() ? Trigger.HANDOVER : Trigger.STOP;
        claim(t, requester, new Plan(trigger, false, false), Optional.empty());
        t.node.recording.equal = request.equal();
    }

    private static void claim(MemberTransition t, Requester requester, Plan plan, Optional<String> fences) {
        Membership record = t.membership();
        Map<String, Message.Known> responders = responders(t.node, t.nanos);
        boolean mayRestore = plan.force()
                || record.inSync().stream()
                        .allMatch(name -> name.equals(t.name()) || knowsRecord(responders.get(name)));
        Membership next = record.next(t.name(), plan.losesWrites() ? Set.of(t.name()) : record.inSync());
        t.node.recording.predecessor = Optional.of(record.primary());
        t.node.recording.equal = Set.of();
        long ticket = MembershipUpdates.propose(t, t.record().identity(), next, Requester.SELF, mayRestore, fences);
        t.node.operation = new Promoting(Promoting.Stage.CLAIMING, ticket, requester, plan);
    }

    /// Whether a member has answered with its copy of the record. A replaced host has forgotten what it wrote.
    private static boolean knowsRecord(Message.@Nullable Known answer) {
        return answer != null
                && answer.view().flatMap(it -> it.enrolment().membership()).isPresent();
    }
}
