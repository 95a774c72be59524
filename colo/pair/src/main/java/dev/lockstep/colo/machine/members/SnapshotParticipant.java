package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.SnapshotPhase;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import java.util.Optional;

/// Takes a snapshot, or an anchor, on the side of a secondary. Each phase runs once and in order, so a request that
/// arrives late or twice cannot move a boundary.
final class SnapshotParticipant {
    /// The secondary's part in one attempt.
    ///
    /// @param request the last request that it has accepted. The phase is `ABORT` once the part has ended
    /// @param ticket the action of that phase, or 0 if it has completed
    record Part(Message.TakeSnapshot request, long ticket, Requester requester, long sinceNanos) {
        boolean isOpen() {
            return request.phase() != SnapshotPhase.ABORT;
        }
    }

    private SnapshotParticipant() {}

    static void accept(MemberTransition t, Requester requester, Message.TakeSnapshot request) {
        Optional<Part> part =
                t.node.snapshots.part.filter(it -> it.request().session().equals(request.session()));
        boolean same =
                part.filter(it -> it.request().attempt() == request.attempt()).isPresent();
        if (!SecondarySession.isCurrent(t, request.session())) {
            t.reject(requester, SecondarySession.OVER);
        } else if (request.phase() == SnapshotPhase.ABORT) {
            if (same) {
                end(t, "the snapshot was aborted");
            }
            t.accept(requester);
        } else if (mayHaveLostWrites(t.node)) {
            t.reject(requester, "its disk has failed");
        } else if (request.phase() == SnapshotPhase.PREPARE
                && part.filter(it -> it.request().attempt() >= request.attempt())
                        .isEmpty()
                && !t.node.snapshots.isUsed(request.id())) {
            end(t, "another snapshot is being taken");
            request.anchorFor().ifPresent(member -> SnapshotCatchUp.lend(t, member, request.id()));
            start(t, requester, request);
        } else if (same
                && part.get().ticket() == 0
                && follows(part.get().request().phase(), request.phase())) {
            start(t, requester, request);
        } else {
            t.reject(requester, "it has given up this attempt");
        }
    }

    private static boolean follows(SnapshotPhase last, SnapshotPhase phase) {
        return switch (phase) {
            case CUT -> last == SnapshotPhase.PREPARE;
            case FLUSH -> last == SnapshotPhase.CUT;
            case COMMIT -> last == SnapshotPhase.FLUSH;
            case PREPARE, HOLD, ABORT -> false;
        };
    }

    /// Whether a flush could succeed without having written everything before the cut, as after reopening the disk.
    private static boolean mayHaveLostWrites(MemberState node) {
        return node.diskFailure.isPresent() || node.lostUnflushedWrites;
    }

    private static void start(MemberTransition t, Requester requester, Message.TakeSnapshot request) {
        long ticket = t.start(it -> new Action.TakeSnapshot(
                it, request.phase(), request.id(), request.anchorFor().isPresent()));
        t.node.snapshots.part = Optional.of(new Part(request, ticket, requester, t.nanos));
    }

    /// Handles the end of a phase, and returns whether the event was one.
    static boolean handle(MemberTransition t, Event event) {
        Optional<Part> ended = t.node.snapshots.part.filter(it -> event.ends(it.ticket()));
        if (ended.isEmpty()) {
            return false;
        }
        if (event.failure().isPresent()) {
            end(t, event.failure().get());
            return true;
        }
        Message.TakeSnapshot request = ended.get().request();
        t.accept(ended.get().requester());
        t.node.snapshots.part = Optional.of(new Part(request, 0, Requester.SELF, t.nanos));
        if (request.phase() == SnapshotPhase.COMMIT) {
            end(t, "");
        }
        return true;
    }

    /// Ends a part whose primary is gone or has given up.
    static void proceed(MemberTransition t) {
        Optional<Part> part = t.node.snapshots.part.filter(Part::isOpen);
        if (part.isPresent()
                && (!SecondarySession.isCurrent(t, part.get().request().session())
                        || mayHaveLostWrites(t.node)
                        || t.nanos - part.get().sinceNanos() > SnapshotCreation.PHASE_NANOS)) {
            end(t, "it has given up this attempt");
        }
    }

    /// Ends the part, and rejects the request that waits for it. The number of its attempt is kept.
    private static void end(MemberTransition t, String reason) {
        t.node.snapshots.part = t.node.snapshots.part.map(part -> {
            t.reject(part.requester(), reason);
            Message.TakeSnapshot last = part.request();
            return new Part(
                    new Message.TakeSnapshot(
                            last.session(), last.attempt(), SnapshotPhase.ABORT, last.id(), last.anchorFor()),
                    0,
                    Requester.SELF,
                    t.nanos);
        });
    }
}
