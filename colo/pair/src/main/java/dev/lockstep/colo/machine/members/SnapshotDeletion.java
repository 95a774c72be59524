package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Boundary;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Timing;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/// Removes boundaries from a member's journal, oldest first: a snapshot only on a tombstone, and a hidden boundary
/// when nothing uses it. A snapshot that the catalog does not know is kept, because etcd may have been restored.
final class SnapshotDeletion {
    /// A deletion in progress.
    record Running(long ticket, Nonce id) {}

    private SnapshotDeletion() {}

    static void proceed(MemberTransition t) {
        SnapshotState state = t.node.snapshots;
        if (state.history.isEmpty() || state.deletion.isPresent()) {
            return;
        }
        if (t.nanos - state.deletionNanos >= 0) {
            state.undeletable = Set.of();
        }
        state.history.stream()
                .filter(it -> it.kind() == Boundary.Kind.HIDDEN ? !isInUse(state, it.id()) : isDeleted(t.node, it.id()))
                .map(Boundary::id)
                .filter(id -> !state.undeletable.contains(id))
                .findFirst()
                .ifPresent(id -> state.deletion =
                        Optional.of(new Running(t.start(it -> new Action.DeleteBoundary(it, id)), id)));
    }

    /// A snapshot outlasts its tombstone while a revert needs it.
    private static boolean isDeleted(MemberState node, Nonce id) {
        return node.snapshots.deleted.contains(id)
                && Stream.concat(
                                node.membership.stream(),
                                node.recording.proposal.map(Recording.Proposal::next).stream())
                        .noneMatch(record -> record.revertTo().equals(Optional.of(id)));
    }

    private static boolean isInUse(SnapshotState state, Nonce id) {
        return state.attempt.filter(it -> it.id().equals(id)).isPresent()
                || state.part
                        .filter(it -> it.isOpen() && it.request().id().equals(id))
                        .isPresent()
                || state.copy.filter(it -> it.anchor().equals(id)).isPresent()
                || state.loans.values().stream().anyMatch(it -> it.anchor().equals(id));
    }

    /// Handles the end of a deletion, and returns whether the event was one. A merge that lacks space does not delay
    /// the other deletions.
    static boolean handle(MemberTransition t, Event event) {
        SnapshotState state = t.node.snapshots;
        Optional<Running> ended = state.deletion.filter(it -> event.ends(it.ticket()));
        if (ended.isEmpty()) {
            return false;
        }
        state.deletion = Optional.empty();
        if (event.failure().isPresent()) {
            Snapshots.report(
                    t,
                    SnapshotError.Kind.DELETION,
                    "cannot delete the snapshot %s: %s"
                            .formatted(ended.get().id(), event.failure().get()));
            state.undeletable = Stream.concat(
                            state.undeletable.stream(), Stream.of(ended.get().id()))
                    .collect(Collectors.toUnmodifiableSet());
            state.deletionNanos = t.nanos + Timing.REJOIN_NANOS;
        } else if (state.undeletable.isEmpty() && state.failedCopies + state.interruptions == 0) {
            state.error = Optional.empty();
        }
        return true;
    }
}
