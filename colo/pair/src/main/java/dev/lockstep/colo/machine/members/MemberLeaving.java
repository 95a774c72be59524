package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.LocalFailure;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.members.MemberOperation.Leaving.Stage;
import java.util.Comparator;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.stream.Collectors;

/// Drains a primary with members, in order to stop, to switch over or to resize, and hands its role to a member.
final class MemberLeaving {
    private MemberLeaving() {}

    static void begin(MemberTransition t, Requester requester, Order order) {
        SnapshotCreation.abort(t, "the primary is being stopped, switched over or resized");
        Optional<String> hold = InSyncSet.holdReason(t.node);
        if (hold.isPresent()) {
            giveUp(t, requester, order, "writes are waiting for " + hold.get());
        } else if (order instanceof Order.Switchover(Optional<String> to) && to.equals(t.node.name)) {
            t.accept(requester);
        } else if (order instanceof Order.Switchover(Optional<String> to)
                && successor(t, to).isEmpty()) {
            t.reject(requester, noSuccessor(t, to));
        } else {
            t.node.operation =
                    new MemberOperation.Leaving(Stage.FLUSHING, t.start(Action.Flush::new), requester, order, t.nanos);
        }
    }

    private static String noSuccessor(MemberTransition t, Optional<String> to) {
        return "cannot switch over: %s; see `lockstep colo status`"
                .formatted(to.map(name -> name + " " + obstacle(t, name)).orElse("no other member is in sync"));
    }

    private static String obstacle(MemberTransition t, String name) {
        MemberPeer member = t.node.members.get(name);
        if (member == null) {
            return "is not a member";
        }
        return member.isAwaited(t.nanos) ? "is restarting" : "is not in sync";
    }

    /// Ends an operation that the held writes prevent. They are never acknowledged, so a node that stops has every
    /// acknowledged write. It stops as a secondary, which flushes its disk and stores a clean stop.
    private static void giveUp(MemberTransition t, Requester requester, Order order, String reason) {
        t.idle();
        if (!(order instanceof Order.Quit)) {
            t.act(new Action.OpenGuest());
            t.reject(requester, reason);
        } else if (t.node.diskFailure.isPresent() || t.node.unmarkedLoss != WriteLoss.NONE) {
            t.exit(requester);
        } else {
            t.node.operation = new MemberOperation.Leaving(Stage.DRAINING, 0, requester, order, t.nanos);
            Demotion.demote(t, RoleChange.STOP, "the node was asked to stop");
            t.node.restarted = false;
        }
    }

    /// Returns a member that has every acknowledged write, preferably one that needs no reconciliation.
    ///
    /// @param wanted the target of a switchover. One that is restarting does not qualify, because the others would
    ///     leave the in-sync set to be compared with it
    private static Optional<String> successor(MemberTransition t, Optional<String> wanted) {
        return t.node.members.values().stream()
                .filter(it -> it.required && t.membership().inSync().contains(it.name))
                .filter(it -> it.isEqual()
                        || it.admission().filter(Message.Admission::survivor).isPresent())
                .filter(it -> wanted.isEmpty() || (wanted.get().equals(it.name) && !it.isAwaited(t.nanos)))
                .max(Comparator.comparing(MemberPeer::isEqual))
                .map(it -> it.name);
    }

    /// Whether the data path is about to be closed, so that no session may begin.
    static boolean isEnding(MemberTransition t) {
        return t.node.operation instanceof MemberOperation.Leaving it
                && (it.stage() == Stage.GROWING || it.stage() == Stage.STORING);
    }

    /// Advances the operation, and returns whether the event belonged to it.
    static boolean handle(MemberTransition t, Event event) {
        if (!(t.node.operation instanceof MemberOperation.Leaving operation)) {
            return false;
        }
        if (event instanceof Event.Clock
                && operation.stage() == Stage.DRAINING
                && t.nanos - operation.sinceNanos() > t.settings.ioTimeoutNanos()) {
            InSyncSet.holdReason(t.node)
                    .ifPresent(hold ->
                            giveUp(t, operation.requester(), operation.order(), "writes are waiting for " + hold));
        }
        if (!event.ends(operation.ticket())) {
            return false;
        }
        Optional<String> failure = event.failure();
        if (operation.stage() == Stage.GROWING) {
            t.node.members.values().forEach(member -> MemberSession.expect(t, member));
        }
        if (failure.isPresent()) {
            t.abort(failure.get());
            t.act(operation.order() instanceof Order.Quit ? new Action.Exit(failure) : new Action.OpenGuest());
            return true;
        }
        switch (operation.stage()) {
            case FLUSHING -> t.node.operation = operation.at(Stage.DRAINING, t.drain(Optional.empty()), t.nanos);
            case DRAINING -> drained(t, operation);
            case STORING -> left(t, operation);
            case GROWING -> {
                t.act(new Action.OpenGuest());
                t.accept(operation.requester());
                t.idle();
            }
        }
        return true;
    }

    /// Each member is grown when it joins again, so no write to the new range is acknowledged without it.
    private static void drained(MemberTransition t, MemberOperation.Leaving operation) {
        if (operation.order() instanceof Order.Resize(String disk, long bytes)) {
            for (MemberPeer member : t.node.members.values()) {
                MemberSession.end(t, member, "the disk is being resized");
                member.droppableNanos = t.nanos + t.settings.ioTimeoutNanos();
            }
            t.node.operation = operation.at(Stage.GROWING, t.start(it -> new Action.Grow(it, disk, bytes)), t.nanos);
        } else if (operation.order() instanceof Order.Switchover(Optional<String> to)
                && successor(t, to).isEmpty()) {
            giveUp(t, operation.requester(), operation.order(), noSuccessor(t, to));
        } else {
            t.node.operation = operation.at(Stage.STORING, t.store(t.record().closed()), t.nanos);
        }
    }

    private static void left(MemberTransition t, MemberOperation.Leaving operation) {
        Set<String> equal = t.node.members.values().stream()
                .filter(MemberPeer::isEqual)
                .map(it -> it.name)
                .collect(Collectors.toCollection(TreeSet::new));
        if (operation.order() instanceof Order.Switchover(Optional<String> to)) {
            Optional<String> successor = successor(t, to);
            String lost = noSuccessor(t, to);
            equal.add(t.name());
            t.idle();
            Demotion.demote(t, RoleChange.SWITCHOVER, "switchover");
            successor.ifPresentOrElse(
                    it -> request(t, it, equal, operation.requester()), () -> t.reject(operation.requester(), lost));
            return;
        }
        Optional<String> successor = successor(t, Optional.empty());
        if (successor.isEmpty()) {
            t.exit(operation.requester());
        } else {
            // The stop continues as a secondary's.
            Demotion.demote(t, RoleChange.STOP, "the node was asked to stop");
            request(t, successor.get(), equal, Requester.SELF);
        }
    }

    /// Gives up the role because this node can no longer serve. Without a successor the members elect a primary.
    static void handOver(MemberTransition t, String reason) {
        t.warn(reason + LocalFailure.HANDING_OVER);
        Optional<String> successor = successor(t, Optional.empty());
        Demotion.demote(t, RoleChange.FAILOVER, reason);
        successor.ifPresent(it -> request(t, it, Set.of(), Requester.SELF));
    }

    private static void request(MemberTransition t, String successor, Set<String> equal, Requester requester) {
        // The others are equal to the successor only if that is equal to this node.
        long call =
                t.send(successor, new Message.HandOver(t.membership(), equal.contains(successor) ? equal : Set.of()));
        t.peer.handover = Optional.of(new PeerState.Handover(call, requester));
    }
}
