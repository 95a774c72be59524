package dev.lockstep.colo.machine.pair;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standby;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.core.Operation;
import dev.lockstep.colo.machine.core.Operation.Growing;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import dev.lockstep.colo.machine.pair.PairState.Guest;
import java.util.Optional;

/// The secondary's events: it serves one session at a time.
final class SecondarySide {
    private SecondarySide() {}

    static void handle(PairTransition t, Event event) {
        if (event.ends(t.node.operation.ticket())) {
            event.failure().ifPresentOrElse(reason -> failed(t, reason), () -> advance(t));
            return;
        }
        if (event instanceof Event.Heard && t.node.lostUnflushedWrites) {
            // The session ends after the current operation, and must not be reported as running until then.
            return;
        }
        SecondarySession.watch(t, event).ifPresent(reason -> {
            StandbyGuest.rejectMemory(t, reason);
            SecondaryCheckpoint.resume(t);
        });
        switch (event) {
            case Event.Clock _ -> t.policy().awaitPrimary(t);
            case Event.PeerRequest(long call, Message.WillHold(Nonce session)) -> {
                t.node.primaryHolds |= SecondarySession.isCurrent(t, session);
                t.accept(new Requester.Peer(call));
            }
            case Event.PeerRequest request -> answer(t, request);
            case Event.OperatorCommand command -> execute(t, command);
            case Event.GuestWrote _ -> t.node.guestWrote = true;
            case Event.RemoteFailed failed
            when SecondarySession.hasFailed(t, failed) -> {
                t.report(failed.reason());
                dropSnapshot(t, event);
            }
            case Event.Filling _ -> dropSnapshot(t, event);
            default -> {}
        }
    }

    /// Ends the session, and starts to close its connections. Returns the ticket of that action.
    static long fence(PairTransition t, String reason) {
        SecondarySession.end(t, reason);
        StandbyGuest.rejectMemory(t, reason);
        return t.start(Action.Fence::new);
    }

    /// Ends the session after a failed flush, as soon as the node is idle. If the flush was the node's own, the primary
    /// has received no error, and its next flush would succeed once the test of the disk has reopened the image. A
    /// resync copies every write since the last flush of both disks.
    static void leaveAfterLostWrites(PairTransition t) {
        if (t.node.lostUnflushedWrites && t.node.isIdle() && t.peer.session.isPresent()) {
            t.await(new PairOperation.EndingSession(fence(t, "the local disk has failed a flush")));
        }
    }

    /// Disconnects the guests of `colo` mode before a checkpoint that their manager did not order. Their
    /// memory would not match the disk, so they may not reconnect either.
    static void evictGuests(PairTransition t, String cause) {
        if (t.settings.supervised()) {
            StandbyGuest.discard(t, cause + " changes the disk under the standby guest");
        } else if (t.node.mode == Mode.COLO && t.node.hasClients && t.node.hasCheckpoint()) {
            t.node.guestsBlocked = true;
            t.node.guest = Guest.NONE;
            t.act(new Action.DisconnectClients(cause + " changes the disk under the secondary guest"));
        }
    }

    /// Drops the snapshot of a resync when the buffers are full or have failed, because the resync must end.
    private static void dropSnapshot(PairTransition t, Event cause) {
        if (!t.node.hasPreSyncSnapshot || t.node.state != State.SYNCING) {
            return;
        }
        if (t.node.isIdle()) {
            t.await(new PairOperation.DroppingSnapshot(
                    PairOperation.DroppingSnapshot.Stage.DRAINING, t.drain(Optional.empty())));
        } else {
            t.defer(cause);
        }
    }

    private static void dropSnapshot(PairTransition t, PairOperation.DroppingSnapshot operation) {
        if (operation.stage() == PairOperation.DroppingSnapshot.Stage.STORING) {
            t.node.hasPreSyncSnapshot = false;
            t.act(new Action.StopSaving());
            t.act(new Action.OpenGuest());
            t.idle();
        } else {
            evictGuests(t, "a resync");
            t.await(new PairOperation.DroppingSnapshot(
                    PairOperation.DroppingSnapshot.Stage.STORING,
                    t.store(t.record().withoutCheckpoint())));
        }
    }

    private static void answer(PairTransition t, Event.PeerRequest event) {
        Requester requester = new Requester.Peer(event.call());
        // Two nodes that wait for each other's reply would otherwise both time out.
        boolean waitsForPeer = t.node.operation instanceof PairOperation.Negotiating
                || t.node.operation instanceof PairOperation.Joining;
        if (event.request() instanceof Message.Join
                && t.node.operation instanceof PairOperation.Joining own
                && own.stage() == PairOperation.Joining.Stage.JOINING) {
            t.reject(requester, "the peer is beginning a session of its own");
            return;
        }
        if (event.request() instanceof Message.PeerStale(Identity primary) && confirmsAtOnce(t, primary)) {
            t.accept(requester);
            if (t.node.isIdle()) {
                outdate(t, Requester.SELF);
            }
            return;
        }
        if (!t.node.isIdle() && !(waitsForPeer && event.request() instanceof Message.Query)) {
            t.defer(event);
            return;
        }
        switch (event.request()) {
            case Message.Query _ -> {
                if (RoleNegotiation.isNewPair(t.node)) {
                    t.reject(requester, "the peer is being promoted at the same time");
                } else {
                    t.accept(requester, known(t));
                }
            }
            case Message.Join join -> Acceptance.begin(t, requester, join);
            case Message.Checkpoint message -> SecondaryCheckpoint.begin(t, requester, message);
            case Message.Leave message -> SecondaryCheckpoint.beginLast(t, requester, message);
            case Message.PeerStale(Identity primary) -> {
                if (t.node.record
                        .filter(record -> primary.descendsFrom(record.identity()))
                        .isPresent()) {
                    outdate(t, requester);
                } else if (t.node.record.isEmpty()) {
                    // A node without a record is not promoted over the primary, whose held writes need not wait.
                    t.accept(requester);
                } else {
                    t.reject(
                            requester,
                            "the secondary has a different history; `lockstep colo resync` overwrites it,"
                                    + " and needs --force if it has writes that the primary lacks");
                }
            }
            case Message.TakeOver message -> Promotion.takeOver(t, requester, message);
            case Message.Grow message -> grow(t, requester, message);
            case Message.SweepMarks message ->
                t.reject(
                        requester,
                        t.peer.session.equals(Optional.of(message.session()))
                                ? Refusal.of("the secondary has not read the membership record yet")
                                : SecondarySession.OVER);
            case Message.HandOver _ ->
                t.reject(requester, "the secondary's disk is not up to date, or another member has been promoted");
            case Message.Stopping _, Message.AboutSnapshots _ -> t.reject(requester, SecondarySession.OVER);
            case Message.Name _, Message.SetOwner _, Message.Stamp _, Message.WillHold _ ->
                throw new IllegalStateException("handled before the protocol");
        }
    }

    /// Whether the node confirms that it is outdated before it has stored that. The primary may hold writes until the
    /// answer, and this node's drive may hang. A promotion needs force all the same: it waits for the store, or
    /// follows a failed flush or a restart during a session.
    private static boolean confirmsAtOnce(PairTransition t, Identity primary) {
        return t.settings.reliesOnPeer(t.node.mode)
                && (t.node.isIdle() || t.node.operation instanceof PairOperation.EndingSession)
                && t.node.record
                        .filter(it -> it.standing() == Standing.FOLLOWING && it.open())
                        .filter(it -> primary.descendsFrom(it.identity()))
                        .isPresent();
    }

    private static Message.Known known(PairTransition t) {
        boolean upToDate = Promotion.dataObstacle(t.node, FailoverTo.LATEST).isEmpty();
        boolean wantsRole = upToDate && (t.node.standby == Standby.READY || t.node.forwardsClients());
        return SecondarySession.describe(t, upToDate, wantsRole, Optional.empty());
    }

    /// Begins to store that the primary has continued alone.
    static void outdate(PairTransition t, Requester requester) {
        StandbyGuest.discard(t, "the primary has continued alone");
        t.await(new PairOperation.Outdating(
                PairOperation.Outdating.Stage.FENCING, fence(t, "the primary has continued alone"), requester));
    }

    private static void outdate(PairTransition t, PairOperation.Outdating operation) {
        if (!isWorseThanOutdated(t)) {
            if (operation.stage() == PairOperation.Outdating.Stage.FENCING) {
                // A former primary has no buffers, and does not get any here.
                boolean hasCheckpoint = t.node.hasCheckpoint();
                t.node.restarted |= !hasCheckpoint;
                if (t.node.tampered) {
                    // After this store, the modification time no longer shows the change.
                    t.node.diskIdentity = DiskIdentity.CHANGED;
                }
                DurableRecord stale = t.record().as(Standing.STALE);
                t.await(new PairOperation.Outdating(
                        PairOperation.Outdating.Stage.STORING,
                        t.store(hasCheckpoint ? stale : stale.withoutCheckpoint()),
                        operation.requester()));
                return;
            }
            t.degradeTo(State.STALE, "the primary has continued alone");
        }
        t.idle();
        t.accept(operation.requester());
    }

    /// Whether the disk is inconsistent, or was a primary's and has writes in unknown places that its peer
    /// never got. As an outdated disk it would get a partial resync.
    private static boolean isWorseThanOutdated(PairTransition t) {
        DurableRecord record = t.record();
        return record.standing() == Standing.INCONSISTENT
                || (record.role() == Role.PRIMARY && record.open() && t.node.lastSynced.isEmpty());
    }

    static void grow(PairTransition t, Requester requester, Message.Grow request) {
        if (t.peer.connected) {
            t.reject(requester, SecondarySession.NOT_PRIMARY);
        } else {
            t.await(new Growing(Growing.Stage.FENCING, fence(t, "resize"), requester, request));
        }
    }

    private static void grow(PairTransition t, Growing operation) {
        if (operation.stage() != Growing.Stage.GROWING) {
            evictGuests(t, "a resize");
            t.node.guestWrote = false;
        }
        // After a clean end of the session the disk is the checkpoint. Otherwise the checkpoint goes with the buffers.
        if (operation.stage() == Growing.Stage.FENCING
                && t.node.hasCheckpoint()
                && t.record().open()) {
            t.node.restarted = true;
            t.node.hasPreSyncSnapshot = false;
            t.await(operation.at(Growing.Stage.STORING, t.store(t.record().withoutCheckpoint())));
        } else {
            SecondarySession.grow(t, operation);
        }
    }

    private static void execute(PairTransition t, Event.OperatorCommand command) {
        Requester requester = new Requester.Operator(command.request());
        if (command.order() instanceof Order.Failover
                && t.node.operation instanceof PairOperation.Promoting operation
                && operation.stage() != PairOperation.Promoting.Stage.CLAIMING) {
            t.reject(requester, "a failover is already in progress");
            return;
        }
        if (!t.node.isIdle()) {
            t.defer(command);
            return;
        }
        switch (command.order()) {
            case Order.Failover order -> Promotion.begin(t, requester, order);
            case Order.Checkpoint _ -> SecondaryCheckpoint.beginLocal(t, requester);
            case Order.GoAlone _ -> t.reject(requester, "this node is the secondary; fail over to promote it");
            case Order.Resync _, Order.Switchover _, Order.Resize _, Order.Change _ ->
                t.reject(requester, SecondarySession.NOT_PRIMARY);
            case Order.Quit order
            when t.node.state == State.RUNNING && t.nanos - order.latestNanos() < 0 -> {
                t.node.stopping = true;
                t.defer(command);
            }
            case Order.Quit _ -> {
                t.node.stopping &= t.node.state == State.RUNNING;
                t.act(new Action.ShutGuest());
                t.await(new Operation.Stopping(fence(t, "the node was asked to stop"), requester));
            }
            case Order.AwaitRestart _ -> t.reject(requester, "a pair has no members");
            case Order.AboutSnapshots _ -> t.reject(requester, "a pair has no snapshots");
            case Order.Acquire _, Order.Supervise _ -> throw new IllegalStateException("handled in every role");
        }
    }

    /// Exits after the session has been closed. A node that leaves a running primary first stores that it is outdated.
    private static void stop(PairTransition t, Requester requester) {
        if (t.node.stopping && t.settings.reliesOnPeer(t.node.mode) && t.sharesHistory()) {
            t.await(new Operation.Stopping(t.store(t.record().as(Standing.STALE)), requester));
        } else {
            t.exit(requester);
        }
    }

    private static void advance(PairTransition t) {
        switch (t.node.operation) {
            case PairOperation.Accepting operation -> Acceptance.advance(t, operation);
            case PairOperation.Swapping operation -> SecondaryCheckpoint.advance(t, operation);
            case PairOperation.Outdating operation -> outdate(t, operation);
            case PairOperation.DroppingSnapshot operation -> dropSnapshot(t, operation);
            case Growing operation -> grow(t, operation);
            case PairOperation.EndingSession _ -> t.idle();
            case Operation.Stopping operation -> stop(t, operation.requester());
            default -> {}
        }
    }

    private static void failed(PairTransition t, String reason) {
        Operation operation = t.node.operation;
        t.report(reason);
        if (operation instanceof PairOperation.Outdating outdating) {
            // The session is closed and only the flush has failed. That disk is outdated all the more.
            outdate(t, outdating);
            return;
        }
        if (operation instanceof PairOperation.DroppingSnapshot dropping) {
            // Buffers whose files have failed would otherwise fail every later resync too.
            if (dropping.stage() == PairOperation.DroppingSnapshot.Stage.DRAINING) {
                t.await(new PairOperation.DroppingSnapshot(
                        PairOperation.DroppingSnapshot.Stage.FENCING, fence(t, reason)));
                return;
            }
            if (dropping.stage() == PairOperation.DroppingSnapshot.Stage.FENCING) {
                dropSnapshot(t, dropping);
                return;
            }
        }
        SecondarySession.abort(t, reason, operation instanceof PairOperation.Accepting);
    }
}
