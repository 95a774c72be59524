package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.DiskContent;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Standing;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.SyncMode;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.Operation.Growing;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// The session of a secondary with its primary, as far as both protocols treat it alike.
public final class SecondarySession {
    /// The refusal of a request of another session.
    public static final Refusal OVER = new Refusal(
            Refusal.Code.SESSION_OVER, "the session is over: the secondary was restarted, joined again or promoted");

    /// The refusal of a command that only the primary executes.
    public static final String NOT_PRIMARY = "this node is the secondary; run the command on the primary";

    /// A request of the primary that is answered when the store with a ticket is durable.
    record Confirmation(long ticket, long call, Nonce session) {}

    private SecondarySession() {}

    /// Whether this node is the secondary of a session.
    public static boolean isCurrent(Transition<?> t, Nonce session) {
        return t.node.role == Role.SECONDARY && t.peer.session.equals(Optional.of(session));
    }

    /// Whether a failure concerns the current session. One that names a session is from this node's time as primary.
    public static boolean hasFailed(Transition<?> t, Event.RemoteFailed failure) {
        return t.peer.session.isPresent() && failure.session().isEmpty();
    }

    /// Stores the node's state, and then answers a request of the current session.
    public static void confirmWhenStored(Transition<?> t, long call) {
        Confirmation added = new Confirmation(t.store(t.record()), call, t.peer.session.orElseThrow());
        t.node.confirmations =
                Stream.concat(t.node.confirmations.stream(), Stream.of(added)).toList();
    }

    /// Answers the requests whose store has ended with an event, and rejects those of a session that has ended.
    public static void confirm(Transition<?> t, Event event) {
        if (t.node.confirmations.isEmpty()) {
            return;
        }
        List<Confirmation> waiting = new ArrayList<>();
        for (Confirmation it : t.node.confirmations) {
            if (!isCurrent(t, it.session())) {
                t.reject(new Requester.Peer(it.call()), OVER);
            } else if (event instanceof Event.Stored && event.ends(it.ticket())) {
                t.accept(new Requester.Peer(it.call()));
            } else {
                waiting.add(it);
            }
        }
        t.node.confirmations = List.copyOf(waiting);
    }

    /// Prepares a node that starts as a secondary.
    public static void start(Transition<?> t, boolean force) {
        t.node.allowOverwrite = force;
        t.node.restarted = t.node.record.map(DurableRecord::open).orElse(false);
    }

    /// Returns why the node accepts no session now, whichever primary asks.
    public static Optional<Refusal> refusal(Transition<?> t, Message.Join join) {
        return t.node.diskFailure
                .map(it -> new Refusal(Refusal.Code.DISK_FAILED, "the secondary's disk has failed: " + it.reason()))
                .or(() -> Optional.of(
                                Refusal.of("the secondary has restarted since it sent its record, or has lost data"))
                        .filter(_ -> !join.incarnation().equals(t.node.reportId)))
                .or(() -> FillRule.refusal(t.node, join).map(Refusal::of));
    }

    /// Opens the target for a session whose record is durable, and answers the primary.
    ///
    /// @param saving whether before-images are saved
    public static void open(Transition<?> t, Requester requester, Message.Join join, boolean saving) {
        boolean full = join.sync() == SyncMode.FULL;

        t.node.allowOverwrite = false;
        t.node.diskFailedSinceJoin = false;
        t.node.content = DiskContent.OWN;
        t.node.error = Optional.empty();
        t.peer.beginSession(join.session(), t.nanos);
        t.act(new Action.OpenTarget(join.session(), saving));
        t.act(new Action.OpenGuest());
        t.become(full ? State.SYNCING : State.RUNNING, full ? "resync from the primary" : "connected");
        t.accept(requester, new Message.Joined(join.session()));
        t.idle();
    }

    /// Forgets the writes that the disk may have lost, when its record no longer depends on them.
    public static void clearLoss(Transition<?> t) {
        t.node.restarted = false;
        t.node.lostUnflushedWrites = false;
        t.node.unmarkedLoss = WriteLoss.NONE;
    }

    /// Ends the session. The caller starts an [Action.Fence].
    public static void end(Transition<?> t, String reason) {
        withoutPrimary(t).ifPresent(next -> t.become(next, reason));
        t.peer.endSession();
    }

    /// Handles a clock event, a heartbeat or the loss of the link, and returns why the primary is no longer connected
    /// if the event shows that. The session stays open.
    public static Optional<String> watch(Transition<?> t, Event event) {
        if (event instanceof Event.Heard(Nonce session) && t.peer.session.equals(Optional.of(session))) {
            t.heard();
            updateState(t, "the primary's heartbeat is back");
        }
        Optional<String> lost = switch (event) {
            case Event.Clock _ when t.heartbeatExpires() -> Optional.of(t.silence("primary"));
            case Event.LinkLost(Optional<Nonce> session, String reason)
            when session.isEmpty() || session.equals(t.peer.session) -> Optional.of(reason);
            default -> Optional.empty();
        };
        lost.ifPresent(reason -> {
            withoutPrimary(t).ifPresent(next -> t.degradeTo(next, reason));
            t.peer.connected = false;
        });
        return lost;
    }

    private static Optional<State> withoutPrimary(Transition<?> t) {
        return switch (t.node.state) {
            case RUNNING -> Optional.of(State.DEGRADED);
            case SYNCING -> Optional.of(t.node.isReconciling() ? State.DEGRADED : State.INCONSISTENT);
            case WAITING, DEGRADED, FAILING_OVER, STALE, INCONSISTENT, FAILED -> Optional.empty();
        };
    }

    /// Enters the state that follows from the record and the connection of a session.
    public static void updateState(Transition<?> t, String reason) {
        boolean inconsistent = t.record().standing() == Standing.INCONSISTENT;
        if (t.peer.connected) {
            t.become(inconsistent || t.node.isReconciling() ? State.SYNCING : State.RUNNING, reason);
        } else {
            t.become(inconsistent ? State.INCONSISTENT : State.DEGRADED, reason);
        }
    }

    /// Whether a request is for the next epoch of the current session. One for the current epoch is
    /// answered again, and any other is rejected.
    public static boolean isNext(Transition<?> t, Requester requester, Nonce session, Nonce generation, long epoch) {
        if (!t.peer.session.equals(Optional.of(session))
                || !t.record().identity().generation().equals(generation)) {
            t.reject(requester, OVER);
            return false;
        }
        long current = t.record().epoch();
        if (epoch == current) {
            t.accept(requester, new Message.Checkpointed(epoch));
        } else if (epoch != current + 1) {
            t.reject(requester, "the secondary is at epoch %d, which does not precede %d".formatted(current, epoch));
        }
        return epoch == current + 1;
    }

    /// Resizes the disk after the session has been closed, or answers the primary when that is done.
    public static void grow(Transition<?> t, Growing operation) {
        if (operation.stage() == Growing.Stage.GROWING) {
            t.act(new Action.OpenGuest());
            t.accept(operation.requester());
            t.idle();
        } else {
            Message.Grow request = operation.request();
            long ticket = t.start(it -> new Action.Grow(it, request.disk(), request.bytes()));
            t.node.operation = operation.at(Growing.Stage.GROWING, ticket);
        }
    }

    /// Returns the answer to a [Message.Query].
    public static Message.Known describe(
            Transition<?> t, boolean upToDate, boolean wantsRole, Optional<Message.View> view) {
        NodeState node = t.node;
        Message.Details details = new Message.Details(
                t.settings.mode(),
                t.settings.heartbeatTimeoutNanos(),
                node.owner,
                wantsRole,
                upToDate,
                node.stamp,
                node.content);
        return new Message.Known(
                node.reportedRecord(),
                node.reportId,
                node.allowOverwrite,
                node.isDiskUnchanged(),
                Optional.empty(),
                details,
                view);
    }

    /// Ends an operation whose long action has failed.
    public static void abort(Transition<?> t, String reason, boolean accepting) {
        boolean stopping = t.node.operation instanceof Operation.Stopping;
        t.abort(accepting ? "the secondary cannot join: " + reason : reason);
        t.act(stopping ? new Action.Exit(Optional.of(reason)) : new Action.OpenGuest());
    }
}
