package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Boundary;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import java.time.Duration;
import java.util.Collections;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import java.util.TreeMap;
import java.util.stream.Collectors;

/// Copies the snapshots that a member lacks from another member, in either role.
///
/// A journal describes a snapshot relative to a later state. The member therefore finds a holder, and has the primary
/// cut an *anchor*: a hidden boundary with the same content on both. The holder keeps the anchor for as long as the
/// member confirms that it uses it.
final class SnapshotCatchUp {
    /// The pause after a round in which no member has helped grows to 16 s.
    private static final int DOUBLINGS_MAX = 4;

    private static final int INTERRUPTIONS_MAX = 2;

    /// The holder of an interrupted transfer is awaited for this multiple of the time that the transfer has run.
    private static final int HOLDER_WAIT_FACTOR = 4;

    private static final long HOLDER_WAIT_NANOS_MAX = Duration.ofMinutes(2).toNanos();

    /// The steps of a copy, in order.
    enum Stage {
        /// Asks a member for its snapshots.
        ASKING,
        /// Waits for the primary to cut the anchor.
        ANCHORING,
        /// Copies the snapshots.
        COPYING
    }

    /// A copy from one member.
    ///
    /// @param ticket 0 while a primary cuts its own anchor
    /// @param ids the missing snapshots that the member holds
    record Copy(Stage stage, long ticket, String holder, Nonce anchor, Set<Nonce> ids) {}

    /// An anchor that is kept for another member, and the question whether that member still uses it.
    record Loan(Nonce anchor, PeerState.Attempt question) {}

    private SnapshotCatchUp() {}

    /// Returns the answer to [Message.ListSnapshots].
    static Message.SnapshotList describe(MemberState node) {
        return new Message.SnapshotList(
                node.snapshots.history.stream()
                        .filter(it -> it.kind() == Boundary.Kind.SNAPSHOT && node.diskFailure.isEmpty())
                        .map(Boundary::id)
                        .toList(),
                node.snapshots.copy.map(Copy::anchor));
    }

    /// Returns the snapshots to copy. One that was cut here and never committed follows when that boundary is deleted.
    private static Set<Nonce> missing(MemberState node) {
        Set<Nonce> missing = new HashSet<>(node.snapshots.wanted);
        missing.removeAll(node.snapshots.deleted);
        node.membership.flatMap(Membership::revertTo).ifPresent(missing::add);
        node.snapshots.history.stream()
                .filter(it -> it.kind() != Boundary.Kind.DAMAGED)
                .forEach(it -> missing.remove(it.id()));
        return missing;
    }

    /// Begins a copy if one is due, and asks the members that have a loan.
    static void proceed(MemberTransition t) {
        SnapshotState state = t.node.snapshots;
        state.loans.forEach((member, loan) -> {
            if (!t.node.members.containsKey(member)) {
                setLoan(t, member, Optional.empty());
            } else if (loan.question().call() == 0 && t.nanos - loan.question().triedNanos() >= Timing.RETRY_NANOS) {
                long call = t.send(member, new Message.ListSnapshots());
                setLoan(t, member, Optional.of(new Loan(loan.anchor(), PeerState.Attempt.inFlight(call, t.nanos))));
            }
        });
        if (state.failedCopies + state.interruptions > 0
                && state.copy.isEmpty()
                && missing(t.node).isEmpty()) {
            state.interruptions = 0;
            state.failedCopies = 0;
            if (state.undeletable.isEmpty() && !t.node.isReverting()) {
                state.error = Optional.empty();
            }
        }
        boolean serves = t.node.role == Role.PRIMARY ? !t.node.holdsWrites() : t.node.inSync();
        if (state.copy.isPresent()
                || t.nanos - state.copyNanos < 0
                || t.membership().snapshots().isEmpty()
                || t.node.members.isEmpty()
                || t.node.diskFailure.isPresent()
                || !serves
                || !t.hasRandom()) {
            return;
        }
        if (missing(t.node).isEmpty()) {
            state.copyNanos = t.nanos + Timing.RETRY_NANOS;
            return;
        }
        List<String> others = List.copyOf(t.node.members.keySet());
        String holder = others.get(state.failedCopies % others.size());
        state.copy = Optional.of(
                new Copy(Stage.ASKING, t.send(holder, new Message.ListSnapshots()), holder, t.random(), Set.of()));
    }

    /// Keeps an anchor for a member, instead of its previous one.
    static void lend(MemberTransition t, String member, Nonce anchor) {
        if (!member.equals(t.name())) {
            setLoan(t, member, Optional.of(new Loan(anchor, PeerState.Attempt.waiting(t.nanos))));
        }
    }

    private static void setLoan(MemberTransition t, String member, Optional<Loan> loan) {
        Map<String, Loan> loans = new TreeMap<>(t.node.snapshots.loans);
        loan.ifPresentOrElse(it -> loans.put(member, it), () -> loans.remove(member));
        t.node.snapshots.loans = Collections.unmodifiableMap(loans);
    }

    /// Handles the outcome of a step of the copy, or the answer about a loan, and returns whether the event was one.
    static boolean handle(MemberTransition t, Event event) {
        Optional<Message.SnapshotList> list =
                event instanceof Event.Replied(long _, Message.SnapshotList it) ? Optional.of(it) : Optional.empty();
        for (Map.Entry<String, Loan> loan : t.node.snapshots.loans.entrySet()) {
            if (event.ends(loan.getValue().question().call())) {
                setLoan(
                        t,
                        loan.getKey(),
                        list.flatMap(Message.SnapshotList::anchor)
                                .filter(loan.getValue().anchor()::equals)
                                .map(it -> new Loan(it, PeerState.Attempt.waiting(t.nanos))));
                return true;
            }
        }
        Optional<Copy> ended = t.node.snapshots.copy.filter(it -> event.ends(it.ticket()));
        ended.ifPresent(copy -> {
            switch (copy.stage()) {
                case ASKING -> {
                    if (list.isEmpty() && awaitsHolder(t)) {
                        pause(t);
                    } else {
                        asked(t, copy, list.map(Message.SnapshotList::ids).orElse(List.of()));
                    }
                }
                case ANCHORING -> anchored(t, copy.anchor(), event.failure());
                case COPYING -> copied(t, copy, event.failure());
            }
        });
        return ended.isPresent();
    }

    private static void asked(MemberTransition t, Copy copy, List<Nonce> held) {
        Set<Nonce> ids = held.stream().filter(missing(t.node)::contains).collect(Collectors.toUnmodifiableSet());
        if (ids.isEmpty()) {
            tryNext(t);
            return;
        }
        Message.CutAnchor request = new Message.CutAnchor(copy.anchor(), t.name(), copy.holder());
        boolean isPrimary = t.membership().primary().equals(t.name());
        long call = isPrimary ? 0 : t.send(t.membership().primary(), request);
        t.node.snapshots.copy = Optional.of(new Copy(Stage.ANCHORING, call, copy.holder(), copy.anchor(), ids));
        if (isPrimary) {
            SnapshotCreation.beginAnchor(t, Requester.SELF, request);
        }
    }

    /// Continues when the primary has cut an anchor, or has failed to.
    static void anchored(MemberTransition t, Nonce anchor, Optional<String> failure) {
        Optional<Copy> waiting = t.node.snapshots.copy.filter(it -> it.anchor().equals(anchor));
        if (waiting.isEmpty()) {
            return;
        }
        Copy copy = waiting.get();
        if (failure.isPresent() && awaitsHolder(t)) {
            pause(t);
            return;
        }
        if (failure.isPresent() || !t.node.members.containsKey(copy.holder())) {
            tryAgain(t);
            return;
        }
        t.node.snapshots.transferNanos = t.nanos;
        long ticket = t.start(it -> new Action.CopySnapshots(it, copy.holder(), anchor, copy.ids()));
        t.node.snapshots.copy = Optional.of(new Copy(Stage.COPYING, ticket, copy.holder(), anchor, copy.ids()));
    }

    private static void copied(MemberTransition t, Copy copy, Optional<String> failure) {
        if (failure.isPresent()) {
            Snapshots.report(
                    t,
                    SnapshotError.Kind.COPY,
                    "cannot copy snapshots from %s: %s".formatted(copy.holder(), failure.get()));
            long wait =
                    Math.min(HOLDER_WAIT_NANOS_MAX, HOLDER_WAIT_FACTOR * (t.nanos - t.node.snapshots.transferNanos));
            t.node.snapshots.holderDeadline = OptionalLong.of(t.nanos + wait);
        }
        if (failure.isPresent() || copy.ids().stream().noneMatch(t.node.snapshots::holds)) {
            tryAgain(t);
        } else {
            t.node.snapshots.interruptions = 0;
            t.node.snapshots.copy = Optional.empty();
            t.node.snapshots.failedCopies = 0;
            t.node.snapshots.error = Optional.empty();
        }
    }

    /// Ends the copy, and prefers its holder for the next: only that member has the rest of the files that were copied.
    private static void tryAgain(MemberTransition t) {
        if (t.node.snapshots.interruptions++ >= INTERRUPTIONS_MAX) {
            tryNext(t);
        } else {
            pause(t);
        }
    }

    /// Whether an unavailable holder may still return in time. The clients of a revert do not wait for it.
    private static boolean awaitsHolder(MemberTransition t) {
        SnapshotState state = t.node.snapshots;
        return state.interruptions > 0 && !t.node.isReverting() && t.nanos - state.holderDeadline.orElse(t.nanos) < 0;
    }

    private static void pause(MemberTransition t) {
        t.node.snapshots.copy = Optional.empty();
        t.node.snapshots.copyNanos = t.nanos + Timing.RETRY_NANOS;
    }

    /// Ends the copy. The next member is tried at once, unless all have been.
    private static void tryNext(MemberTransition t) {
        SnapshotState state = t.node.snapshots;
        int others = Math.max(1, t.node.members.size());
        state.copy = Optional.empty();
        state.failedCopies++;
        state.holderDeadline = OptionalLong.empty();
        state.interruptions = 0;
        if (state.failedCopies % others == 0) {
            state.copyNanos =
                    t.nanos + (Timing.RETRY_NANOS << Math.min(state.failedCopies / others - 1, DOUBLINGS_MAX));
        }
    }
}
