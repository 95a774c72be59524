package dev.lockstep.colo.machine;

import java.util.Optional;

/// Handles the failure of a node's own disk or state file.
///
/// A primary whose secondary is up to date hands its role over. A node with a failed disk is not a
/// resync source and accepts no session, until a test of the disk succeeds. It claims the role only when its
/// primary hands it over.
final class LocalFailure {
    private LocalFailure() {}

    /// Handles a disk failure or the outcome of a disk test, and returns whether the event was one.
    /// It also starts the tests, at clock events.
    static boolean handle(Transition t, Event event) {
        if (event instanceof Event.DiskFailed failed) {
            diskFailed(t, failed);
            return true;
        }
        if (t.node.diskFailure.isEmpty()) {
            return false;
        }
        PeerState.Attempt test = t.node.diskFailure.get().test();
        if (Machine.ends(test.call(), event)) {
            if (event instanceof Event.Done) {
                t.node.diskFailure = Optional.empty();
            } else {
                setTest(t, PeerState.Attempt.waiting(t.nanos));
            }
            return true;
        }
        // A commit after a failover tests the disk itself, and may reopen it.
        boolean due = test.call() == 0 && t.nanos - test.triedNanos() >= Timing.RETRY_NANOS;
        if (event instanceof Event.Clock && due && t.node.isIdle() && t.node.state != State.FAILING_OVER) {
            setTest(t, PeerState.Attempt.inFlight(t.start(Action.TestDisk::new), t.nanos));
        }
        return false;
    }

    private static void setTest(Transition t, PeerState.Attempt test) {
        t.node.diskFailure = t.node.diskFailure.map(failure -> new ReplicaState.DiskFailure(failure.reason(), test));
    }

    private static void diskFailed(Transition t, Event.DiskFailed failed) {
        String first = t.node.diskFailure.map(ReplicaState.DiskFailure::reason).orElse(failed.reason());
        t.node.diskFailure = Optional.of(new ReplicaState.DiskFailure(first, PeerState.Attempt.waiting(t.nanos)));
        String reason = "the local disk has failed: " + failed.reason();
        if (failed.flush()) {
            LossMarking.writeBackFailed(t.node);
        }
        if (t.node.role == Role.SECONDARY) {
            t.node.lostUnflushedWrites |= failed.flush();
        } else if (mayHandOver(t)) {
            handOver(t, reason);
        } else if (t.node.hasMembers()) {
            t.node.members.values().forEach(member -> MemberSession.lose(t, member, reason));
        } else if (t.node.state == State.SYNCING) {
            PrimarySide.lost(t, reason);
        }
    }

    /// Whether the secondary has every acknowledged write. That also holds while the primary stores the clean end of
    /// the session for a switchover or a resize, and neither node serves.
    private static boolean mayHandOver(Transition t) {
        return t.node.hasSuccessor()
                || (!t.node.hasMembers()
                        && t.node.operation instanceof Operation.Leaving leaving
                        && leaving.stage() == Operation.Leaving.Stage.STORING
                        && !(leaving.order() instanceof Order.Quit));
    }

    private static void handOver(Transition t, String reason) {
        t.warn(reason + "; handing the primary role to the secondary");
        t.policy().handOver(t, reason);
    }

    /// Stops the node from serving: without its state file it can promise nothing.
    static void stateFileFailed(Transition t, String reason) {
        if (t.node.operation instanceof Operation.Joining join
                && join.plan().purpose() == Operation.Joining.Purpose.START) {
            Joining.abandon(t, join, reason);
            return;
        }
        if (mayHandOver(t)) {
            handOver(t, reason);
        }
        fail(t, reason);
    }

    /// Enters the state `failed`.
    static void fail(Transition t, String reason) {
        if (t.node.operation instanceof Operation.Negotiating) {
            t.act(new Action.Ready());
        }
        t.abort(reason);
        StandbyGuest.discard(t, reason);
        t.peer.handover.ifPresent(handover -> t.reject(handover.requester(), reason));
        t.peer.handover = Optional.empty();
        t.node.error = Optional.of(reason);
        t.degradeTo(State.FAILED, reason);
        if (t.node.role == Role.PRIMARY) {
            t.act(new Action.FailRemote(Optional.empty(), reason));
        }
        MemberPrimary.end(t, reason);
        t.peer.session = Optional.empty();
        t.peer.connected = false;
        t.peer.outdateNotice = Optional.empty();
    }
}
