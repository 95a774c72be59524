package dev.lockstep.colo.machine;

import java.util.Optional;

/// The secondary's events: it serves one session at a time.
final class SecondarySide {
    static final Refusal SESSION_OVER = new Refusal(
            Refusal.Code.SESSION_OVER, "the session is over: the secondary was restarted, joined again or promoted");

    private SecondarySide() {}

    static void handle(Transition t, Event event) {
        if (Machine.ends(t.node.operation.ticket(), event)) {
            Machine.failure(event).ifPresentOrElse(reason -> failed(t, reason), () -> advance(t));
            return;
        }
        switch (event) {
            case Event.Clock _ -> {
                if (t.heartbeatExpires()) {
                    disconnect(t, t.silence("primary"));
                }
                t.policy().awaitPrimary(t);
            }
            case Event.Heard(Nonce session)
            when t.peer.session.equals(Optional.of(session)) -> {
                t.heard();
                updateState(t, "the primary's heartbeat is back");
            }
            case Event.LinkLost(Optional<Nonce> session, String reason)
            when session.isEmpty() || session.equals(t.peer.session) -> disconnect(t, reason);
            case Event.PeerRequest request -> answer(t, request);
            case Event.OperatorCommand command -> execute(t, command);
            case Event.GuestWrote _ -> t.node.guestWrote = true;
            case Event.RemoteFailed(var _, String reason)
            when t.peer.session.isPresent() -> {
                t.report(reason);
                dropSnapshot(t, event);
            }
            case Event.Filling _ -> dropSnapshot(t, event);
            default -> {}
        }
    }

    /// Ends the session, and starts to close its connections. Returns the ticket of that action.
    static long fence(Transition t, String reason) {
        withoutPrimary(t).ifPresent(next -> t.become(next, reason));
        t.peer.connected = false;
        t.peer.session = Optional.empty();
        StandbyGuest.rejectMemory(t, reason);
        return t.start(Action.Fence::new);
    }

    private static void disconnect(Transition t, String reason) {
        withoutPrimary(t).ifPresent(next -> t.degradeTo(next, reason));
        t.peer.connected = false;
        StandbyGuest.rejectMemory(t, reason);
        SecondaryCheckpoint.resume(t);
    }

    private static Optional<State> withoutPrimary(Transition t) {
        return switch (t.node.state) {
            case RUNNING -> Optional.of(State.DEGRADED);
            case SYNCING -> Optional.of(t.node.reconciling ? State.DEGRADED : State.INCONSISTENT);
            case WAITING, DEGRADED, FAILING_OVER, STALE, INCONSISTENT, FAILED -> Optional.empty();
        };
    }

    /// Enters the state that follows from the record and the connection of a session.
    static void updateState(Transition t, String reason) {
        boolean inconsistent = t.record().standing() == Standing.INCONSISTENT;
        if (t.peer.connected) {
            t.become(inconsistent || t.node.reconciling ? State.SYNCING : State.RUNNING, reason);
        } else {
            t.become(inconsistent ? State.INCONSISTENT : State.DEGRADED, reason);
        }
    }

    /// Disconnects the guests of `colo` mode before a checkpoint that their manager did not order. Their
    /// memory would not match the disk, so they may not reconnect either.
    static void evictGuests(Transition t, String cause) {
        if (t.settings.supervised()) {
            StandbyGuest.discard(t, cause + " changes the disk under the standby guest");
        } else if (t.node.mode == Mode.COLO && t.node.hasClients && t.node.hasCheckpoint()) {
            t.node.guestsBlocked = true;
            t.node.hadGuest = false;
            t.act(new Action.DisconnectClients(cause + " changes the disk under the secondary guest"));
        }
    }

    /// Drops the snapshot of a resync when the buffers are full or have failed, because the resync must end.
    private static void dropSnapshot(Transition t, Event cause) {
        if (!t.node.hasPreSyncSnapshot || t.node.state != State.SYNCING) {
            return;
        }
        if (t.node.isIdle()) {
            t.node.operation = new Operation.DroppingSnapshot(
                    Operation.DroppingSnapshot.Stage.DRAINING, t.drain(Optional.empty()));
        } else {
            t.defer(cause);
        }
    }

    private static void dropSnapshot(Transition t, Operation.DroppingSnapshot operation) {
        if (operation.stage() == Operation.DroppingSnapshot.Stage.STORING) {
            t.node.hasPreSyncSnapshot = false;
            t.act(new Action.StopSaving());
            t.act(new Action.OpenGuest());
            t.idle();
        } else {
            evictGuests(t, "a resync");
            t.node.operation = new Operation.DroppingSnapshot(
                    Operation.DroppingSnapshot.Stage.STORING, t.store(t.record().withoutCheckpoint()));
        }
    }

    private static void answer(Transition t, Event.PeerRequest event) {
        Requester requester = new Requester.Peer(event.call());
        // Two nodes that wait for each other's reply would otherwise both time out.
        boolean waitsForPeer =
                t.node.operation instanceof Operation.Negotiating || t.node.operation instanceof Operation.Joining;
        if (event.request() instanceof Message.Join
                && t.node.operation instanceof Operation.Joining own
                && own.stage() == Operation.Joining.Stage.JOINING) {
            t.reject(requester, "the peer is beginning a session of its own");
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
            case Message.Join join -> {
                Conversion.adoptFrom(t, join);
                Acceptance.begin(t, requester, join);
            }
            case Message.Checkpoint message -> SecondaryCheckpoint.begin(t, requester, message);
            case Message.Leave message -> SecondaryCheckpoint.beginLast(t, requester, message);
            case Message.PeerStale(Identity primary) -> {
                if (t.node.record
                        .filter(record -> primary.descendsFrom(record.identity()))
                        .isPresent()) {
                    outdate(t, requester);
                } else {
                    t.reject(
                            requester,
                            "the secondary has a different history; `lockstep colo resync` overwrites it,"
                                    + " and needs --force if it has writes that the primary lacks");
                }
            }
            case Message.TakeOver message -> Promotion.takeOver(t, requester, message);
            case Message.Grow message -> grow(t, requester, message);
            case Message.SweepMarks message -> Sweep.accept(t, requester, message);
            case Message.HandOver message -> Election.takeOver(t, requester, message);
            case Message.Name message -> Conversion.accept(t, requester, message);
            case Message.SetOwner _ -> throw new IllegalStateException("ownership is handled in every role");
        }
    }

    private static Message.Known known(Transition t) {
        ReplicaState node = t.node;
        boolean upToDate = node.hasMembers()
                ? Election.hasAllWrites(node)
                : Promotion.dataObstacle(node, FailoverTo.LATEST).isEmpty();
        boolean wantsRole = upToDate && (node.standby == Standby.READY || node.forwardsClients());
        Message.Details details = new Message.Details(
                t.settings.mode(), t.settings.heartbeatTimeoutNanos(), node.owner, wantsRole, upToDate);
        return new Message.Known(
                node.record,
                node.incarnation,
                node.allowOverwrite,
                node.knowsDisk(),
                Optional.empty(),
                Optional.of(details),
                node.enrolment()
                        .filter(_ -> node.hasMembers())
                        .map(it ->
                                new Message.View(it, t.peer.connected, node.diskFailure.isEmpty(), Sweep.last(node))));
    }

    /// Begins to store that the primary has continued alone.
    static void outdate(Transition t, Requester requester) {
        StandbyGuest.discard(t, "the primary has continued alone");
        t.node.operation = new Operation.Outdating(
                Operation.Outdating.Stage.FENCING, fence(t, "the primary has continued alone"), requester);
    }

    private static void outdate(Transition t, Operation.Outdating operation) {
        if (!isWorseThanOutdated(t)) {
            if (operation.stage() == Operation.Outdating.Stage.FENCING) {
                // A former primary has no buffers, and does not get any here.
                boolean hasCheckpoint = t.node.hasCheckpoint();
                t.node.restarted |= !hasCheckpoint;
                DurableRecord stale = t.record().as(Standing.STALE);
                t.node.operation = new Operation.Outdating(
                        Operation.Outdating.Stage.STORING,
                        t.store(hasCheckpoint ? stale : stale.withoutCheckpoint()),
                        operation.requester());
                return;
            }
            t.degradeTo(State.STALE, "the primary has continued alone");
        }
        t.idle();
        t.accept(operation.requester());
    }

    /// Whether the disk is inconsistent, or was a primary's and has writes in unknown places that its peer
    /// never got. As an outdated disk it would get a partial resync.
    private static boolean isWorseThanOutdated(Transition t) {
        DurableRecord record = t.record();
        return record.standing() == Standing.INCONSISTENT
                || (record.role() == Role.PRIMARY && record.open() && t.peer.lastSynced.isEmpty());
    }

    private static void grow(Transition t, Requester requester, Message.Grow request) {
        if (t.peer.connected) {
            t.reject(requester, "this node is the secondary; run the command on the primary");
        } else if (t.node.hasMembers() && t.node.diskFailure.isPresent()) {
            // Each failed flush would postpone the test of the disk.
            t.reject(
                    requester,
                    new Refusal(Refusal.Code.DISK_FAILED, t.node.error().orElseThrow()));
        } else {
            t.node.operation =
                    new Operation.Growing(Operation.Growing.Stage.FENCING, fence(t, "resize"), requester, request);
        }
    }

    private static void grow(Transition t, Operation.Growing operation) {
        Message.Grow request = operation.request();
        if (operation.stage() == Operation.Growing.Stage.GROWING) {
            t.act(new Action.OpenGuest());
            t.accept(operation.requester());
            t.idle();
            return;
        }
        evictGuests(t, "a resize");
        t.node.guestWrote = false;
        // After a clean end of the session the disk is the checkpoint. Otherwise the checkpoint goes with the buffers.
        if (operation.stage() == Operation.Growing.Stage.FENCING
                && t.node.hasCheckpoint()
                && t.record().open()) {
            t.node.restarted = true;
            t.node.hasPreSyncSnapshot = false;
            t.node.operation = new Operation.Growing(
                    Operation.Growing.Stage.STORING,
                    t.store(t.record().withoutCheckpoint()),
                    operation.requester(),
                    request);
        } else {
            long ticket = t.start(it -> new Action.Grow(it, request.disk(), request.bytes()));
            t.node.operation =
                    new Operation.Growing(Operation.Growing.Stage.GROWING, ticket, operation.requester(), request);
        }
    }

    private static void execute(Transition t, Event.OperatorCommand command) {
        Requester requester = new Requester.Operator(command.request());
        if (command.order() instanceof Order.Failover
                && t.node.operation instanceof Operation.Promoting operation
                && operation.stage() != Operation.Promoting.Stage.CLAIMING) {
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
                t.reject(requester, "this node is the secondary; run the command on the primary");
            case Order.Quit order
            when t.node.state == State.RUNNING && t.nanos - order.latestNanos() < 0 -> t.defer(command);
            case Order.Quit _ -> {
                t.act(new Action.ShutGuest());
                t.node.operation = new Operation.Stopping(fence(t, "the node was asked to stop"), requester);
            }
            case Order.Acquire _, Order.Supervise _ -> throw new IllegalStateException("handled in every role");
        }
    }

    private static void advance(Transition t) {
        switch (t.node.operation) {
            case Operation.Accepting operation -> Acceptance.advance(t, operation);
            case Operation.Swapping operation -> SecondaryCheckpoint.advance(t, operation);
            case Operation.Outdating operation -> outdate(t, operation);
            case Operation.DroppingSnapshot operation -> dropSnapshot(t, operation);
            case Operation.Growing operation -> grow(t, operation);
            case Operation.Stopping operation
            when t.node.membership.isPresent()
                    && Election.hasAllWrites(t.node)
                    && t.record().open() ->
                // The disk is flushed, so the member still has every write of its session after a restart.
                t.node.operation = new Operation.Stopping(t.store(t.record().closed()), operation.requester());
            case Operation.Stopping operation -> {
                t.accept(operation.requester());
                t.act(new Action.Exit(Optional.empty()));
            }
            default -> {}
        }
    }

    private static void failed(Transition t, String reason) {
        Operation operation = t.node.operation;
        t.report(reason);
        if (operation instanceof Operation.Outdating outdating) {
            // The session is closed and only the flush has failed. That disk is outdated all the more.
            outdate(t, outdating);
            return;
        }
        if (operation instanceof Operation.DroppingSnapshot dropping) {
            // Buffers whose files have failed would otherwise fail every later resync too.
            if (dropping.stage() == Operation.DroppingSnapshot.Stage.DRAINING) {
                t.node.operation =
                        new Operation.DroppingSnapshot(Operation.DroppingSnapshot.Stage.FENCING, fence(t, reason));
                return;
            }
            if (dropping.stage() == Operation.DroppingSnapshot.Stage.FENCING) {
                dropSnapshot(t, dropping);
                return;
            }
        }
        t.abort(operation instanceof Operation.Accepting ? "the secondary cannot join: " + reason : reason);
        t.act(operation instanceof Operation.Stopping ? new Action.Exit(Optional.of(reason)) : new Action.OpenGuest());
    }
}
