package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.Operation.Promoting;
import dev.lockstep.colo.machine.Operation.Promoting.Plan;
import dev.lockstep.colo.machine.Operation.Promoting.Trigger;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Decides when a member claims the primary role. The arbiter's compare-and-swap lets one claim succeed, and
/// [Promotion] carries it out.
///
/// Safety needs only that the member is in the in-sync set. To avoid useless changes, a secondary without a primary
/// first asks the other members. It claims only if none of them is or hears a primary, if enough answer to reach the
/// minimum, and if none has writes that it may lack.
final class Election {
    /// How long the answer of a member counts.
    private static final long ANSWER_NANOS = Timing.RETRY_NANOS;

    private Election() {}

    /// Whether a member's disk has every write that it completed in its last session or term.
    static boolean hasAllWrites(ReplicaState node) {
        return !node.restarted
                && !node.lostUnflushedWrites
                && diskObstacle(node).isEmpty();
    }

    private static Optional<String> diskObstacle(ReplicaState node) {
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

    /// Returns why a member may lack writes that were flushed.
    static Optional<String> obstacle(ReplicaState node) {
        return diskObstacle(node)
                .or(() -> Optional.of("this node is outdated: the primary has continued without it")
                        .filter(_ -> !isInSet(node)));
    }

    private static boolean isInSet(ReplicaState node) {
        return node.membership
                .filter(it -> it.inSync().contains(node.name.orElseThrow()))
                .isPresent();
    }

    /// Returns what a secondary without a primary waits for.
    static Optional<String> waitingFor(ReplicaState node) {
        if (node.peer.connected || node.membership.isEmpty() || hearsOfPrimary(node, node.tickedNanos)) {
            return Optional.empty();
        }
        Membership record = node.membership.get();
        int reachable = 1 + responders(node, node.tickedNanos).size();
        if (reachable < record.minimum()) {
            return Optional.of("%d members (the minimum), and %d %s reachable"
                    .formatted(record.minimum(), reachable, reachable == 1 ? "is" : "are"));
        }
        return Optional.of("the promotion of " + String.join(" or ", record.inSync()));
    }

    /// Returns a member's answer if it is recent.
    static Optional<MemberState.Answer> answer(long nanos, MemberState member) {
        return member.answer.filter(it -> nanos - it.nanos() <= ANSWER_NANOS);
    }

    private static boolean hearsOfPrimary(ReplicaState node, long nanos) {
        return node.members.values().stream().anyMatch(it -> hearsPrimary(nanos, it));
    }

    private static boolean hearsPrimary(long nanos, MemberState member) {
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
    private static Map<String, Message.Known> responders(ReplicaState node, long nanos) {
        Map<String, Message.Known> responders = new TreeMap<>();
        for (MemberState member : node.members.values()) {
            answer(nanos, member)
                    .flatMap(MemberState.Answer::known)
                    .filter(it -> it.view()
                            .filter(view ->
                                    view.working() && view.enrolment().name().equals(member.name))
                            .isPresent())
                    .ifPresent(it -> responders.put(member.name, it));
        }
        return responders;
    }

    /// Handles the answers of members and of the arbiter, and returns whether the event was one. It also keeps the
    /// requests of a pair from a member.
    static boolean handle(Transition t, Event event) {
        for (MemberState member : t.node.members.values()) {
            if (Machine.ends(member.probe.call(), event)) {
                answered(t, member, event);
                return true;
            }
        }
        if (t.node.operation instanceof Promoting operation
                && operation.stage() == Promoting.Stage.CLAIMING
                && Machine.ends(operation.ticket(), event)) {
            claimed(t, operation, event);
            return true;
        }
        if (event instanceof Event.PeerRequest(long call, Message.Query _) && isElected(t.node)) {
            // The flush of a promotion may take longer than the other members would wait for a silent node.
            MemberPrimary.refuse(t, call);
            return true;
        }
        if (event instanceof Event.OperatorCommand(long _, Order.Quit _) && t.peer.handover.isPresent()) {
            t.defer(event);
            return true;
        }
        if (event instanceof Event.OperatorCommand(long request, Order.Quit(long latestNanos))
                && latestNanos - t.nanos > 0) {
            // The other members continue, so there is no primary to wait for.
            SecondarySide.handle(t, new Event.OperatorCommand(request, new Order.Quit(t.nanos)));
            return true;
        }
        if (event instanceof Event.PeerRequest(long call, Message.Request request)
                && (request instanceof Message.PeerStale
                        || request instanceof Message.TakeOver
                        || request instanceof Message.Leave)) {
            t.reject(
                    new Requester.Peer(call), "this node belongs to a volume with members, and the sender runs a pair");
            return true;
        }
        return false;
    }

    private static boolean isElected(ReplicaState node) {
        return node.operation instanceof Promoting operation
                && operation.stage() != Promoting.Stage.CLAIMING
                && node.diskFailure.isEmpty();
    }

    /// Asks the other members, and claims the role if it is time.
    static void clock(Transition t) {
        if (t.peer.connected && t.node.isIdle() && t.node.recording.proposal.isPresent()) {
            // The primary is back after a claim has failed.
            t.node.recording.proposal = Optional.empty();
            t.node.error = Optional.empty();
        }
        if (t.peer.connected || t.node.membership.isEmpty()) {
            t.node.members.values().forEach(member -> member.answer = member.answer.filter(_ -> !t.peer.connected));
            return;
        }
        if (!isInSet(t.node) && (t.node.state == State.DEGRADED || t.node.state == State.WAITING) && t.node.isIdle()) {
            t.degradeTo(State.STALE, "the primary has continued without this member");
        }
        for (MemberState member : t.node.members.values()) {
            if (member.probe.call() == 0 && t.nanos - member.probe.triedNanos() >= probeNanos(t, member)) {
                ask(t, member);
            }
        }
        claimIfDue(t);
    }

    /// Returns the pause between two questions to a member.
    private static long probeNanos(Transition t, MemberState member) {
        long untilTimeout = t.settings.heartbeatTimeoutNanos() - t.silentNanos();
        if (untilTimeout > Timing.PROBE_NANOS) {
            // An answer would expire before it is needed, but the first question opens the connection.
            return t.settings.heartbeatTimeoutNanos();
        }
        // A failover waits for a member that has not noticed the silence yet.
        boolean isAwaited = -untilTimeout < Timing.REJOIN_NANOS && hearsPrimary(t.nanos, member);
        return isAwaited ? 0 : Timing.PROBE_NANOS;
    }

    private static void ask(Transition t, MemberState member) {
        member.probe = PeerState.Attempt.inFlight(t.send(member.name, Message.Query.RECORD_ONLY), t.nanos);
    }

    private static void answered(Transition t, MemberState member, Event outcome) {
        member.probe = PeerState.Attempt.waiting(t.nanos);
        Optional<Message.Known> known =
                outcome instanceof Event.Replied(long _, Message.Known it) ? Optional.of(it) : Optional.empty();
        boolean isPrimary = outcome instanceof Event.Refused(long _, Refusal refusal) && refusal.isFromPrimary();
        boolean foreign = known.flatMap(Message.Known::record)
                .filter(it -> !t.node.record
                        .map(ours -> ours.identity().pair())
                        .equals(Optional.of(it.identity().pair())))
                .isPresent();
        member.answer = (known.isPresent() && !foreign) || isPrimary
                ? Optional.of(new MemberState.Answer(t.nanos, known))
                : Optional.empty();
        if (RoleNegotiation.isNewPair(t.node)) {
            found(t, member, known.isPresent() && !foreign, outcome);
        } else if (!foreign && known.isPresent() && known.get().record().isPresent()) {
            t.node.owner = Ownership.newer(t.node.owner, known.get().details().flatMap(Message.Details::owner));
            known.get()
                    .view()
                    .flatMap(it -> it.enrolment().membership())
                    .ifPresent(it -> MembershipUpdates.learn(t, it));
        }
        claimIfDue(t);
    }

    private static void claimIfDue(Transition t) {
        if (t.node.isIdle()
                && !t.peer.connected
                && t.peer.handover.isEmpty()
                && obstacle(t.node).isEmpty()
                && !hearsOfPrimary(t.node, t.nanos)) {
            Map<String, Message.Known> responders = responders(t.node, t.nanos);
            if (1 + responders.size() >= t.membership().minimum()
                    && !yieldsTo(t, responders)
                    && t.silentNanos() > delayNanos(t, responders)) {
                boolean silent =
                        t.peer.everHeard && !isSecondary(t, t.membership().primary(), responders);
                Plan plan = new Plan(
                        FailoverTo.LATEST, t.peer.everHeard ? Trigger.SILENCE : Trigger.NEGOTIATION, false, false);
                claim(
                        t,
                        Requester.SELF,
                        plan,
                        Optional.of(t.membership().primary()).filter(_ -> silent));
            }
        }
    }

    private static boolean isSecondary(Transition t, String member, Map<String, Message.Known> responders) {
        return member.equals(t.name()) || responders.containsKey(member);
    }

    /// Whether another member of the set may have writes that this one has lost in a crash or a restore. Missed sweeps
    /// outweigh a crash, so that two members never yield to each other.
    private static boolean yieldsTo(Transition t, Map<String, Message.Known> responders) {
        return t.membership().inSync().stream()
                .flatMap(name -> Stream.ofNullable(responders.get(name)))
                .anyMatch(other -> {
                    long ours = Sweep.last(t.node);
                    long theirs = other.view().orElseThrow().sweep();
                    return hasMissedSweeps(ours, theirs, other.record())
                            || (!hasAllWrites(t.node)
                                    && other.details()
                                            .filter(Message.Details::upToDate)
                                            .isPresent()
                                    && !hasMissedSweeps(theirs, ours, t.node.record));
                });
    }

    /// Whether a member's sweep is too far behind that of another, which has this record.
    private static boolean hasMissedSweeps(long sweep, long otherSweep, Optional<DurableRecord> other) {
        return sweep != Sweep.NONE
                && otherSweep > sweep + 1
                && other.filter(DurableRecord::isShared).isPresent();
    }

    /// Returns for how long the primary must have been silent.
    private static long delayNanos(Transition t, Map<String, Message.Known> responders) {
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
        if (!hasAllWrites(t.node)) {
            // A silent member may have every write. If all have crashed, the last primary keeps the role.
            return timeout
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
    private static boolean isFirstInLine(Transition t, Map<String, Message.Known> responders) {
        List<String> able = t.membership().inSync().stream()
                .filter(name -> name.equals(t.name())
                        || Optional.ofNullable(responders.get(name))
                                .flatMap(Message.Known::details)
                                .filter(Message.Details::upToDate)
                                .isPresent())
                .sorted()
                .toList();
        return able.get(Math.floorMod(t.record().identity().pair().low(), able.size()))
                .equals(t.name());
    }

    /// Carries out an operator's `failover`, which also founds a new volume.
    static void order(Transition t, Requester requester, Order.Failover order) {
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
                    : obstacle(t.node);
            if (obstacle.isPresent() && !order.force()) {
                t.reject(requester, obstacle.get() + Promotion.FORCE_HINT);
            } else {
                boolean loses = obstacle(t.node).isPresent();
                claim(
                        t,
                        requester,
                        new Plan(
                                FailoverTo.LATEST,
                                Trigger.OPERATOR,
                                order.force() && (loses || !t.peer.connected),
                                loses),
                        Optional.empty());
            }
        }
    }

    private static void beginFounding(Transition t, Requester requester, boolean force) {
        t.node.operation = new Operation.Negotiating(Operation.Negotiating.Stage.FOUNDING, 0, requester);
        if (force || t.node.members.isEmpty()) {
            claimFirst(t);
            return;
        }
        for (MemberState member : t.node.members.values()) {
            member.answer = Optional.empty();
            ask(t, member);
        }
    }

    /// Founds the volume when every member has answered that it is new too.
    private static void found(Transition t, MemberState member, boolean isNew, Event outcome) {
        if (!isNew) {
            t.abort("this disk was never in a volume, and %s is not known to be new as well (%s)"
                            .formatted(member.name, Machine.failure(outcome).orElse("its disk belongs to a volume"))
                    + Promotion.FORCE_HINT);
        } else if (t.node.members.values().stream().allMatch(it -> it.answer.isPresent())) {
            claimFirst(t);
        }
    }

    private static void claimFirst(Transition t) {
        Membership first = Membership.first(t.name(), t.node.memberList(), t.settings.minReplicas());
        long ticket = MembershipUpdates.propose(
                t, Identity.first(t.random()), first, Requester.SELF, false, Optional.empty());
        t.node.operation = new Promoting(
                Promoting.Stage.CLAIMING,
                ticket,
                t.node.operation.requester(),
                new Plan(FailoverTo.LATEST, Trigger.NEGOTIATION, false, false));
    }

    /// Takes the role from a primary that has stopped serving.
    static void takeOver(Transition t, Requester requester, Message.HandOver request) {
        Membership theirs = request.membership();
        if (t.node.hasMembers()) {
            MembershipUpdates.learn(t, theirs);
        }
        if (!t.node.membership.equals(Optional.of(theirs)) || !isInSet(t.node) || !hasAllWrites(t.node)) {
            t.reject(requester, "the secondary's disk is not up to date, or another member has been promoted");
            return;
        }
        Trigger trigger = request.equal().contains(theirs.primary())
                ? Trigger.SWITCHOVER
                : request.equal().isEmpty() ? Trigger.HANDOVER : Trigger.STOP;
        claim(t, requester, new Plan(FailoverTo.LATEST, trigger, false, false), Optional.empty());
        t.node.recording.equal = request.equal();
    }

    private static void claim(Transition t, Requester requester, Plan plan, Optional<String> fences) {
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

    private static void claimed(Transition t, Promoting operation, Event outcome) {
        Recording.Proposal claim = t.node.recording.proposal.orElseThrow();
        if (outcome instanceof Event.MembershipReplaced(long _, Optional<Membership> stored)) {
            if (t.node.record.isEmpty()) {
                stored.filter(claim.next()::equals).ifPresent(it -> MembershipUpdates.adopt(t, it));
            } else {
                MembershipUpdates.observe(t, stored);
            }
            if (t.node.membership.equals(Optional.of(claim.next()))) {
                Promotion.fence(t, operation);
                return;
            }
        }
        Optional<String> fault = Machine.failure(outcome)
                .or(() -> t.node.recording.regression.map(
                        _ -> "etcd was restored or has lost data, so every member that was in sync must answer"
                                + Promotion.FORCE_HINT));
        fault.ifPresent(reason -> t.report("cannot take the primary role: " + reason));
        t.node.recording.proposal = fault.map(_ -> new Recording.Proposal(
                claim.next(), claim.history(), PeerState.Attempt.refusedAt(t.nanos), Requester.SELF));
        t.abort(fault.orElse("the membership record has changed meanwhile; see `lockstep colo status`, and try again"));
    }

    /// Stores the record of the new primary, and returns the ticket.
    static long storePromotion(Transition t, Plan plan) {
        Identity identity = t.node.record.isEmpty()
                ? t.node.recording.proposal.orElseThrow().history()
                : t.branch(plan.losesWrites() ? WriteLoss.ANY.mark(t.random()) : t.random());
        DurableRecord next = new DurableRecord(Standing.PAIRED, identity, true, t.settings.volatileBuffers());
        return Sweep.last(t.node) == Sweep.NONE ? Sweep.storeMarkingAll(t, next, 0) : t.store(next);
    }
}
