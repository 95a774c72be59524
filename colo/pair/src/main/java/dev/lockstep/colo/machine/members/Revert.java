package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Timing;
import java.util.Optional;

/// Reverts a volume to a snapshot, on the side of the primary.
///
/// The membership record holds the intent, so every later primary finds it. A primary with an intent serves no client.
/// It writes the snapshot's blocks back through replication, flushes, and then removes the intent.
final class Revert {
    static final Refusal HAS_CLIENTS =
            new Refusal(Refusal.Code.HAS_CLIENTS, "the volume has clients; stop the guest or disconnect them first");

    private Revert() {}

    /// Returns the record that raises the format; empty if it is raised already.
    static Optional<Membership> allowingSnapshots(MemberTransition t) {
        if (t.membership().snapshots().isPresent()) {
            return Optional.empty();
        }
        return Optional.of(t.membership().with(new Membership.Snapshots(0, Optional.empty())));
    }

    /// Returns the record that holds an intent, or that gives one up; empty if it is in effect already.
    ///
    /// @throws IllegalArgumentException if the volume cannot be reverted now
    static Optional<Membership> intending(MemberTransition t, Optional<Nonce> id) {
        Membership record = t.membership();
        t.node.snapshots.error = Optional.empty();
        if (record.revertTo().equals(id)) {
            return Optional.empty();
        }
        if (id.isPresent() && t.node.snapshots.deleted.contains(id.get())) {
            throw new IllegalArgumentException("the snapshot has been deleted");
        }
        if (id.isPresent() && !t.node.snapshots.holds(id.get())) {
            throw new IllegalArgumentException(
                    "the primary %s has no copy of the snapshot yet; wait until it has been copied"
                            .formatted(t.name()));
        }
        return Optional.of(record.with(new Membership.Snapshots(record.version() + 1, id)));
    }

    /// Whether an order would begin a revert while the volume has clients.
    static boolean disturbsClients(MemberTransition t, Order.Change order) {
        return order instanceof Order.Revert(Optional<Nonce> id)
                && id.isPresent()
                && t.node.hasClients
                && t.membership().revertTo().isEmpty();
    }

    /// Whether a primary keeps its clients away. It does so from the proposal of an intent until the members have
    /// stored its removal.
    static boolean isInProgress(MemberState node) {
        Optional<Membership.Snapshots> recorded = node.membership.flatMap(Membership::snapshots);
        return node.role == Role.PRIMARY
                && recorded.isPresent()
                && (recorded.get().revertTo().isPresent()
                        || node.snapshots.revertTicket != 0
                        || node.recording
                                .proposal
                                .flatMap(it -> it.next().revertTo())
                                .isPresent()
                        || (recorded.get().revertedAt() != 0 && !SnapshotAnnouncement.isComplete(node)));
    }

    static void proceed(MemberTransition t) {
        SnapshotState state = t.node.snapshots;
        Membership record = t.membership();
        if (record.revertTo().isEmpty()
                || state.revertTicket != 0
                || t.nanos - state.revertNanos < 0
                || t.node.recording.proposal.isPresent()
                || !isSettled(t)) {
            return;
        }
        Nonce id = record.revertTo().get();
        if (state.reverted.equals(record.snapshots())) {
            InSyncSet.propose(
                    t,
                    record.with(new Membership.Snapshots(
                            record.snapshots().orElseThrow().revertedAt(), Optional.empty())));
        } else if (state.holds(id)) {
            state.reverted = record.snapshots();
            state.revertTicket = t.start(it -> new Action.Revert(it, id));
        }
    }

    /// Whether every member that may be promoted has stored the intent, and is equal to the primary. One that is being
    /// reconciled may have a client's write in a block that the revert does not touch.
    private static boolean isSettled(MemberTransition t) {
        return t.node.diskFailure.isEmpty()
                && !(t.node.operation instanceof MemberOperation.Leaving)
                && !t.node.holdsWrites()
                && t.node.isLossRecorded()
                && SnapshotAnnouncement.isComplete(t.node)
                && t.node.members.values().stream().allMatch(it -> it.isEqual() || !it.required);
    }

    /// Handles the end of the writes, and returns whether the event was that.
    static boolean handle(MemberTransition t, Event event) {
        SnapshotState state = t.node.snapshots;
        if (!event.ends(state.revertTicket)) {
            return false;
        }
        state.revertTicket = 0;
        if (event.failure().isPresent()) {
            Snapshots.report(
                    t,
                    SnapshotError.Kind.REVERT,
                    "cannot write the snapshot back: " + event.failure().get());
            state.reverted = Optional.empty();
            state.revertNanos = t.nanos + Timing.RETRY_NANOS;
        } else {
            state.error = Optional.empty();
        }
        return true;
    }
}
