package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.Timing;
import java.util.Optional;

/// Handles the failure of a node's own disk or state file.
///
/// A primary whose secondary is up to date hands its role over. A node with a failed disk is not a
/// resync source and accepts no session, until a test of the disk succeeds. It claims the role only when its
/// primary hands it over.
public final class LocalFailure {
    /// The end of the warning of a primary that can no longer serve.
    public static final String HANDING_OVER = "; handing the primary role to the secondary";

    private LocalFailure() {}

    /// Handles a failure or the outcome of a disk test, and returns whether the event was one.
    /// It also starts the tests, at clock events.
    public static boolean handle(Transition<?> t, Event event) {
        if (event instanceof Event.Failed failed && failed.source() == Event.FailureSource.STATE_FILE) {
            t.stateFileFailed(failed.reason());
            return true;
        }
        if (event instanceof Event.DiskFailed failed) {
            diskFailed(t, failed);
            return true;
        }
        if (event instanceof Event.DiskDamaged(String reason)) {
            diskDamaged(t, reason);
            return true;
        }
        if (t.node.diskFailure.isEmpty()) {
            return false;
        }
        PeerState.Attempt test = t.node.diskFailure.get().test();
        if (event.ends(test.call())) {
            if (event instanceof Event.Done) {
                t.node.diskFailure = Optional.empty();
            } else if (event instanceof Event.Stored) {
                t.node.damaged = false;
                setTest(t, PeerState.Attempt.waiting(t.nanos - Timing.RETRY_NANOS));
            } else {
                setTest(t, PeerState.Attempt.waiting(t.nanos));
            }
            return true;
        }
        if (t.node.damaged) {
            if (event instanceof Event.Clock && test.call() == 0 && t.node.isIdle()) {
                retireDamagedDisk(t);
            }
            return false;
        }
        // A commit after a failover tests the disk itself, and may reopen it.
        boolean due = test.call() == 0 && t.nanos - test.triedNanos() >= Timing.RETRY_NANOS;
        if (event instanceof Event.Clock && due && t.node.isIdle() && t.node.state != State.FAILING_OVER) {
            setTest(t, PeerState.Attempt.inFlight(t.start(Action.TestDisk::new), t.nanos));
        }
        return false;
    }

    private static void setTest(Transition<?> t, PeerState.Attempt test) {
        t.node.diskFailure = t.node.diskFailure.map(failure -> new NodeState.DiskFailure(failure.reason(), test));
    }

    private static void diskDamaged(Transition<?> t, String reason) {
        if (t.node.damaged) {
            return;
        }
        if (t.node.record.isPresent()) {
            t.node.damaged = true;
            t.node.reportId = new Nonce(t.node.reportId.high(), t.node.reportId.low() + 1);
            t.node.diskIdentity = DiskIdentity.CHANGED;
            long _ = t.store(t.record());
        }
        t.node.diskFailure = Optional.empty();
        diskFailed(t, new Event.DiskFailed(reason, /* flush= */ false));
    }

    /// Completes the reaction to damage, after any operation that was in progress and has trusted the disk.
    private static void retireDamagedDisk(Transition<?> t) {
        t.node.diskIdentity = DiskIdentity.CHANGED;
        if (t.node.role == Role.PRIMARY) {
            if (t.node.hasSuccessor()) {
                t.primaryDiskFailed(t.node.error().orElseThrow());
            }
            return;
        }
        if (t.peer.session.isPresent()) {
            SecondarySession.end(t, "the local disk is damaged");
            long _ = t.start(Action.Fence::new);
        }
        setTest(t, PeerState.Attempt.inFlight(t.store(t.record()), t.nanos));
    }

    private static void diskFailed(Transition<?> t, Event.DiskFailed failed) {
        String first = t.node.diskFailure.map(NodeState.DiskFailure::reason).orElse(failed.reason());
        t.node.diskFailure = Optional.of(new NodeState.DiskFailure(first, PeerState.Attempt.waiting(t.nanos)));
        String reason = "the local disk has failed: " + failed.reason();
        if (failed.flush()) {
            LossMarking.writeBackFailed(t.node);
        }
        if (t.node.role == Role.SECONDARY) {
            t.node.diskFailedSinceJoin = true;
            t.node.lostUnflushedWrites |= failed.flush();
        } else {
            t.primaryDiskFailed(reason);
        }
    }

    /// Enters the state `failed`.
    public static void fail(Transition<?> t, String reason) {

        t.abort(reason);

        t.peer.handover.ifPresent(handover -> t.reject(handover.requester(), reason));
        t.peer.handover = Optional.empty();
        t.node.error = Optional.of(reason);
        t.degradeTo(State.FAILED, reason);
        if (t.node.role == Role.PRIMARY) {
            t.act(new Action.FailRemote(Optional.empty(), reason));
        }

        t.peer.endSession();
    }
}
