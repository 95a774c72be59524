package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.members.MemberOperation.Sweeping;
import dev.lockstep.colo.machine.members.MemberOperation.Sweeping.Stage;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Clears the marks of the members' write-intent bitmaps.
///
/// Every member marks a region before it writes to it, so two members differ only where one of them has a mark. While
/// all are in sync, the primary flushes them, and each then stores the number of the sweep as its bitmap's baseline and
/// clears the regions that have not been written for two sweeps. A member whose number is more than one away from the
/// primary's has missed sweeps, as after a restore, and marks everything.
final class Sweep {
    /// The number of a node that has no bitmap.
    static final long NONE = -1;

    /// A mark is cleared by the third sweep after its last write.
    static final int ROUNDS = 3;

    private Sweep() {}

    private static Nonce baseline(Identity volume, long sweep) {
        return new Nonce(~volume.pair().low(), sweep);
    }

    /// Returns the number of a node's last sweep.
    static long last(MemberState node) {
        return node.lastSynced
                .filter(it -> node.record.isPresent()
                        && it.equals(baseline(node.record.get().identity(), it.low())))
                .map(Nonce::low)
                .orElse(NONE);
    }

    /// Whether a node's marks cover what it has changed since it was equal to a member at this sweep.
    static boolean isInStep(MemberState node, long sweep) {
        return last(node) != NONE && Math.abs(last(node) - sweep) <= 1;
    }

    /// Stores a record with a new bitmap, in which everything is marked, and returns the ticket.
    static long storeMarkingAll(MemberTransition t, DurableRecord record, long sweep) {
        t.node.lastSynced = Optional.empty();
        long _ = t.store(record);
        t.node.lastSynced = Optional.of(baseline(record.identity(), Math.max(0, sweep)));
        t.node.diskIdentity = DiskIdentity.SAME;
        return t.store(record);
    }

    /// Notes that a member may have marks.
    static void expectMarks(MemberTransition t) {
        t.node.sweepsLeft = ROUNDS;
    }

    /// Advances a sweep, and returns whether the event belonged to it. It also begins the primary's sweeps.
    static boolean handle(MemberTransition t, Event event) {
        if (event instanceof Event.Marked) {
            expectMarks(t);
            return true;
        }
        if (event instanceof Event.Clock
                && t.node.sweepsLeft > 0
                && !SnapshotCreation.isImminent(t)
                && t.nanos - t.node.checkpointNanos >= Timing.SWEEP_NANOS) {
            beginIfReady(t);
        }
        if (!(t.node.operation instanceof Sweeping operation) || !event.ends(operation.ticket())) {
            return false;
        }
        Optional<String> failure = event.failure();
        if (failure.isPresent()) {
            t.abort(failure.get());
            return true;
        }
        switch (operation.stage()) {
            case FLUSHING -> flushed(t);
            case STORING ->
                t.node.operation = new Sweeping(Stage.CLEARING, t.start(Action.SweepMarks::new), operation.requester());
            case CLEARING -> {
                t.accept(operation.requester());
                t.idle();
            }
        }
        return true;
    }

    /// Returns the members that must take part. A newcomer has marked everything.
    private static Stream<MemberPeer> swept(MemberTransition t) {
        return t.node.members.values().stream()
                .filter(it -> !t.membership().newcomers().contains(it.name));
    }

    /// Whether this node is a primary with which every member can sweep.
    static boolean isPossible(MemberTransition t) {
        return t.node.role == Role.PRIMARY && t.node.diskFailure.isEmpty() && swept(t).allMatch(MemberPeer::isEqual);
    }

    /// Whether the previous sweep has ended on every member.
    static boolean hasEnded(MemberTransition t) {
        return t.node.isIdle() && swept(t).allMatch(it -> it.ticket == 0);
    }

    /// Begins a sweep, unless one is in progress or a member is missing.
    static void beginIfReady(MemberTransition t) {
        if (isPossible(t) && hasEnded(t)) {
            t.node.checkpointNanos = t.nanos;
            Set<Nonce> sessions = swept(t).map(it -> it.session.orElseThrow()).collect(Collectors.toSet());
            t.node.operation =
                    new Sweeping(Stage.FLUSHING, t.start(it -> new Action.FlushMembers(it, sessions)), Requester.SELF);
            t.node.members.values().forEach(it -> it.sweptSession = it.session.filter(sessions::contains));
        }
    }

    private static void flushed(MemberTransition t) {
        long next = last(t.node) + 1;
        t.node.sweepsLeft = Math.max(0, t.node.sweepsLeft - 1);
        for (MemberPeer member : t.node.members.values()) {
            if (member.session.isPresent() && member.session.equals(member.sweptSession)) {
                member.ticket = t.send(member.name, new Message.SweepMarks(member.session.get(), next));
            }
        }
        store(t, Requester.SELF, next);
    }

    /// Handles the primary's request on a secondary. A new primary may repeat a number.
    static void accept(MemberTransition t, Requester requester, Message.SweepMarks request) {
        if (!t.peer.session.equals(Optional.of(request.session()))) {
            t.reject(requester, SecondarySession.OVER);

        } else if (request.sweep() <= last(t.node)) {
            t.accept(requester);
        } else {
            store(t, requester, request.sweep());
        }
    }

    private static void store(MemberTransition t, Requester requester, long sweep) {
        t.node.lastSynced = Optional.of(baseline(t.record().identity(), sweep));
        t.node.operation = new Sweeping(Stage.STORING, t.store(t.record()), requester);
    }
}
