package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.SnapshotPhase;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Requester;
import java.util.Collections;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.TreeMap;
import java.util.TreeSet;

/// Takes a snapshot, or an anchor for a [SnapshotCatchUp], on the side of the primary.
///
/// Only members whose disks are equal to the primary's take part. A member that has not confirmed its cut before the
/// clients are released may have cut after a later write, so it is never asked to commit.
public final class SnapshotCreation {
    /// With the clock's tick, a hold lasts at most two seconds.
    private static final long HOLD_NANOS = 2 * Timing.RETRY_NANOS - Timing.TICK_NANOS;

    /// The limit of any other phase, together with the wait for the next order.
    static final long PHASE_NANOS = 30 * Timing.RETRY_NANOS;

    /// One attempt.
    ///
    /// @param number orders the attempts of a primary
    /// @param anchorFor the member that copies snapshots up to this boundary; empty for a snapshot
    /// @param participants the ticket or call that each member has yet to complete in this phase, or 0
    /// @param waiting the party that waits for the phase; empty while the attempt waits for the next order
    /// @param sinceNanos when the phase began; for a cut, when the hold did
    /// @param lastLoss why the last participant dropped out
    public record Attempt(
            long number,
            Nonce id,
            Optional<String> anchorFor,
            SnapshotPhase phase,
            Map<String, Long> participants,
            Optional<Requester> waiting,
            long sinceNanos,
            String lastLoss) {
        /// Whether the clients are held.
        public boolean holds() {
            return phase == SnapshotPhase.HOLD || (phase == SnapshotPhase.CUT && waiting.isPresent());
        }

        /// Returns this attempt with other participants.
        public Attempt with(Map<String, Long> others, String loss) {
            return new Attempt(
                    number, id, anchorFor, phase, Collections.unmodifiableMap(others), waiting, sinceNanos, loss);
        }

        Attempt at(SnapshotPhase next, Optional<Requester> requester, long nanos) {
            return new Attempt(number, id, anchorFor, next, participants, requester, nanos, lastLoss);
        }
    }

    private SnapshotCreation() {}

    /// Returns why no boundary can be cut on any member.
    private static Optional<String> volumeObstacle(MemberState node) {
        if (node.role != Role.PRIMARY) {
            return Optional.of("this node is not the primary");
        }
        if (node.diskFailure.isPresent()) {
            return node.error();
        }
        if (node.operation instanceof MemberOperation.Leaving) {
            return Optional.of("the primary is being stopped, switched over or resized");
        }
        return InSyncSet.holdReason(node).map(reason -> "writes are waiting for " + reason);
    }

    private static Optional<Refusal> beginningObstacle(MemberState node) {
        return volumeObstacle(node)
                .map(Refusal::of)
                .or(() -> node.snapshots.attempt.map(
                        _ -> new Refusal(Refusal.Code.SNAPSHOT_IN_PROGRESS, "another snapshot is being taken")))
                .or(() -> Optional.of(Refusal.of("the members have not stored the volume's new format yet"))
                        .filter(_ -> node.membership.orElseThrow().snapshots().isEmpty()
                                || !SnapshotAnnouncement.isComplete(node)));
    }

    /// Returns why a snapshot cannot be prepared now.
    static Optional<Refusal> obstacle(MemberState node) {
        return beginningObstacle(node)
                .or(() ->
                        Optional.of(Refusal.of("the volume is being reverted")).filter(_ -> node.isReverting()))
                .or(() -> Optional.of(
                                Refusal.of("fewer than %d members are in sync".formatted(InSyncSet.minimum(node))))
                        .filter(_ -> equalMembers(node).size() < InSyncSet.minimum(node)));
    }

    /// Returns the primary, and the members whose disks are equal to its own.
    private static Set<String> equalMembers(MemberState node) {
        Set<String> names = new TreeSet<>(Set.of(node.name.orElseThrow()));
        node.members.values().stream().filter(MemberPeer::isEqual).forEach(it -> names.add(it.name));
        return names;
    }

    /// Whether a cut is expected soon. It would wait behind a stamp or a sweep on the link to a member.
    static boolean isImminent(MemberTransition t) {
        return t.node.snapshots
                .attempt
                .filter(it ->
                        it.holds() || (it.phase() == SnapshotPhase.PREPARE && t.nanos - it.sinceNanos() < HOLD_NANOS))
                .isPresent();
    }

    static void order(MemberTransition t, Requester requester, Order.TakeSnapshot order) {
        Optional<Attempt> current = t.node.snapshots.attempt.filter(
                it -> it.id().equals(order.id()) && it.anchorFor().isEmpty());
        if (order.phase() == SnapshotPhase.PREPARE) {
            obstacle(t.node)
                    .ifPresentOrElse(
                            reason -> t.reject(requester, reason),
                            () -> begin(t, requester, order.id(), Optional.empty(), equalMembers(t.node)));
        } else if (order.phase() == SnapshotPhase.ABORT) {
            current.ifPresent(_ -> abort(t, "the snapshot was aborted"));
            t.accept(requester);
        } else if (current.isEmpty()) {
            t.reject(requester, "the attempt has ended, because it took too long or because of a failover");
        } else if (current.get().waiting().isPresent()
                || order.phase() != next(current.get().phase())) {
            t.reject(requester, "the attempt is not ready for this step");
        } else {
            enter(t, current.get(), order.phase(), requester);
        }
    }

    private static SnapshotPhase next(SnapshotPhase phase) {
        return switch (phase) {
            case PREPARE -> SnapshotPhase.HOLD;
            case HOLD -> SnapshotPhase.CUT;
            case CUT -> SnapshotPhase.FLUSH;
            case FLUSH -> SnapshotPhase.COMMIT;
            case COMMIT, ABORT -> SnapshotPhase.ABORT;
        };
    }

    /// Begins to cut a hidden boundary on two members. The primary need not be one of them.
    static void beginAnchor(MemberTransition t, Requester requester, Message.CutAnchor request) {
        Set<String> both = new TreeSet<>(Set.of(request.member()));
        both.add(request.holder());
        Optional<String> obstacle = beginningObstacle(t.node)
                .map(Refusal::reason)
                .or(() -> Optional.of("%s and %s are not both in sync".formatted(request.member(), request.holder()))
                        .filter(_ -> !equalMembers(t.node).containsAll(both)));
        if (obstacle.isPresent()) {
            answer(t, requester, request.id(), obstacle);
        } else {
            begin(t, requester, request.id(), Optional.of(request.member()), both);
        }
    }

    private static void begin(
            MemberTransition t, Requester requester, Nonce id, Optional<String> anchorFor, Set<String> names) {
        if (t.node.snapshots.isUsed(id)) {
            answer(t, requester, id, Optional.of("its ID has been used before"));
            return;
        }
        Map<String, Long> participants = new TreeMap<>();
        names.forEach(name -> participants.put(name, 0L));
        if (names.contains(t.name())) {
            anchorFor.ifPresent(member -> SnapshotCatchUp.lend(t, member, id));
        }
        Attempt attempt = new Attempt(
                ++t.node.tickets, id, anchorFor, SnapshotPhase.PREPARE, participants, Optional.empty(), t.nanos, "");
        enter(t, attempt, SnapshotPhase.PREPARE, requester);
    }

    /// Starts a phase on every participant.
    private static void enter(MemberTransition t, Attempt before, SnapshotPhase phase, Requester requester) {
        Attempt attempt =
                before.at(phase, Optional.of(requester), phase == SnapshotPhase.CUT ? before.sinceNanos() : t.nanos);
        t.node.snapshots.attempt = Optional.of(attempt);
        Map<String, Long> tickets = new TreeMap<>(attempt.participants());
        if (phase == SnapshotPhase.HOLD) {
            t.act(new Action.ShutGuest());
            t.node.snapshots.quiesceTicket = t.start(Action.Quiesce::new);
        } else if (phase == SnapshotPhase.CUT && !t.node.mayRead(t.nanos)) {
            abort(t, "another member may have been promoted");
        } else {
            tickets.replaceAll((name, _) -> name.equals(t.name())
                    ? t.start(it -> new Action.TakeSnapshot(
                            it, phase, attempt.id(), attempt.anchorFor().isPresent()))
                    : send(t, attempt, name, phase));
            t.node.snapshots.attempt = Optional.of(attempt.with(tickets, attempt.lastLoss()));
        }
    }

    private static long send(MemberTransition t, Attempt attempt, String name, SnapshotPhase phase) {
        return Optional.ofNullable(t.node.members.get(name))
                .flatMap(member -> member.session)
                .map(session -> t.send(
                        name,
                        new Message.TakeSnapshot(session, attempt.number(), phase, attempt.id(), attempt.anchorFor())))
                .orElse(0L);
    }

    /// Handles the outcome of a phase on one participant, and returns whether the event was one.
    static boolean handle(MemberTransition t, Event event) {
        if (t.node.snapshots.attempt.isEmpty()) {
            return false;
        }
        if (event.ends(t.node.snapshots.quiesceTicket)) {
            t.node.snapshots.quiesceTicket = 0;
            event.failure().ifPresent(reason -> abort(t, reason));
            return true;
        }
        Attempt attempt = t.node.snapshots.attempt.get();
        for (Map.Entry<String, Long> it : attempt.participants().entrySet()) {
            if (event.ends(it.getValue())) {
                Map<String, Long> tickets = new TreeMap<>(attempt.participants());
                tickets.put(it.getKey(), 0L);
                t.node.snapshots.attempt = Optional.of(attempt.with(tickets, attempt.lastLoss()));
                event.failure().ifPresent(reason -> drop(t, it.getKey(), reason));
                return true;
            }
        }
        return false;
    }

    private static void drop(MemberTransition t, String name, String reason) {
        Attempt attempt = t.node.snapshots.attempt.orElseThrow();
        Map<String, Long> rest = new TreeMap<>(attempt.participants());
        rest.remove(name);
        t.node.snapshots.attempt = Optional.of(attempt.with(rest, name + ": " + reason));
    }

    /// Applies the time limits and the loss of members, and ends a phase that every participant has completed.
    static void proceed(MemberTransition t) {
        if (t.node.snapshots.attempt.isEmpty()) {
            return;
        }
        Attempt before = t.node.snapshots.attempt.get();
        boolean late = t.nanos - before.sinceNanos() >= (before.holds() ? HOLD_NANOS : PHASE_NANOS);
        before.participants().forEach((name, ticket) -> {
            MemberPeer member = t.node.members.get(name);
            if (!name.equals(t.name()) && (member == null || !member.isEqual())) {
                drop(t, name, "its session has ended");
            } else if (late && ticket != 0) {
                drop(t, name, "it did not answer in time");
            }
        });
        Attempt attempt = t.node.snapshots.attempt.orElseThrow();
        int needed = attempt.anchorFor().isPresent() ? 2 : InSyncSet.minimum(t.node);
        boolean busy = t.node.snapshots.quiesceTicket != 0
                || attempt.participants().values().stream().anyMatch(ticket -> ticket != 0);
        if (attempt.participants().size() < needed) {
            abort(t, "fewer than %d members could take it (%s)".formatted(needed, attempt.lastLoss()));
        } else if (t.node.diskFailure.isPresent()) {
            abort(t, t.node.error().orElseThrow());
        } else if (attempt.anchorFor().isEmpty() && t.node.isReverting()) {
            abort(t, "the volume is being reverted");
        } else if (late && (attempt.waiting().isEmpty() || attempt.phase() == SnapshotPhase.HOLD)) {
            abort(t, attempt.holds() ? "the hold has ended after two seconds" : "the next step came too late");
        } else if (!busy && attempt.waiting().isPresent()) {
            completePhase(t, attempt, attempt.waiting().get());
        }
    }

    private static void completePhase(MemberTransition t, Attempt attempt, Requester requester) {
        if (attempt.phase() == SnapshotPhase.CUT) {
            t.act(new Action.OpenGuest());
        }
        if (attempt.phase() == SnapshotPhase.COMMIT) {
            t.node.snapshots.attempt = Optional.empty();
            answer(t, requester, attempt.id(), Optional.empty());
        } else if (attempt.anchorFor().isPresent() || attempt.phase() == SnapshotPhase.FLUSH) {
            enter(t, attempt, next(attempt.phase()), requester);
        } else {
            t.node.snapshots.attempt = Optional.of(attempt.at(attempt.phase(), Optional.empty(), attempt.sinceNanos()));
            t.accept(requester);
        }
    }

    /// Gives up the attempt, if there is one, and releases the clients.
    static void abort(MemberTransition t, String reason) {
        t.node.snapshots.attempt.ifPresent(attempt -> {
            if (attempt.holds()) {
                t.act(new Action.OpenGuest());
            }
            for (String name : attempt.participants().keySet()) {
                long _ = send(t, attempt, name, SnapshotPhase.ABORT);
            }
        });
        forget(t, reason);
    }

    /// Gives up the attempt, if there is one, without releasing the clients.
    static void forget(MemberTransition t, String reason) {
        Optional<Attempt> attempt = t.node.snapshots.attempt;
        t.node.snapshots.attempt = Optional.empty();
        t.node.snapshots.quiesceTicket = 0;
        attempt.flatMap(Attempt::waiting)
                .ifPresent(it -> answer(t, it, attempt.orElseThrow().id(), Optional.of(reason)));
    }

    private static void answer(MemberTransition t, Requester requester, Nonce id, Optional<String> failure) {
        if (requester.equals(Requester.SELF)) {
            SnapshotCatchUp.anchored(t, id, failure);
        } else {
            failure.ifPresentOrElse(reason -> t.reject(requester, reason), () -> t.accept(requester));
        }
    }
}
