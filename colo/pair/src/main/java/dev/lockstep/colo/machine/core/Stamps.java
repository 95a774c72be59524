package dev.lockstep.colo.machine.core;

import dev.lockstep.block.file.FileVersion;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.StoredState;
import dev.lockstep.colo.machine.Timing;

/// Advances the stamp, which shows how recent a disk is. Each node stores it in its state file, so a restore from a
/// snapshot takes it back together with the data.
///
/// After a write, the primary advances the stamp in a round of three steps. Each step is durable on every node that may
/// be promoted before the next begins, so the stamps of those nodes differ by at most one. A node that is further
/// behind has missed writes. Requests do not wait for stamps.
public final class Stamps {
    /// A round leaves behind even a node that was one step ahead of the primary.
    private static final int STEPS = 3;

    /// The primary's progress.
    ///
    /// @param written whether a client has written since the last round began
    /// @param beganNanos when the last round began
    /// @param stepsLeft how many steps of that round have not begun
    /// @param store the ticket of the primary's own store of the last step, until it is durable
    record Round(boolean written, long beganNanos, int stepsLeft, long store) {
        /// Returns the state in which the next write begins a round at once.
        static Round due(long nanos) {
            return new Round(false, nanos - Timing.STAMP_NANOS, 0, 0);
        }
    }

    private Stamps() {}

    /// Whether the image of a crashed node was changed too late for a client's write, as by the repair of
    /// its file system. A resync has the same effect, so the node stays promotable. Its image is the last choice,
    /// and all its blocks are compared.
    public static boolean mayBeTampered(StoredState stored) {
        return stored.stamp() != 0
                && stored.record().filter(it -> it.open() && it.isShared()).isPresent()
                && stored.modifiedMillis() - stored.storedMillis() > FileVersion.STAMP_MARGIN_MILLIS;
    }

    /// Returns the stamp in a node's answer; 0 if it has none.
    public static long of(Message.Known known) {
        return known.details().stamp();
    }

    /// Whether a secondary has yet to store the primary's stamp.
    public static boolean isPending(Transition<?> t, PeerState peer) {
        return peer.stampCall != 0 || peer.sentStamp != t.node.stamp;
    }

    /// Lets the next write begin a round at once.
    public static void expedite(Transition<?> t) {
        Round round = t.node.round;
        t.node.round = new Round(round.written(), t.nanos - Timing.STAMP_NANOS, round.stepsLeft(), round.store());
    }

    /// Takes a whole round in the next store, which a primary may do when no other node can be promoted.
    public static void leaveAllBehind(Transition<?> t) {
        t.node.stamp += STEPS;
    }

    /// Handles the events that concern stamps, and returns whether the event was one.
    public static boolean handle(Transition<?> t, Event event) {
        Round round = t.node.round;
        if (event instanceof Event.Written) {
            t.node.round = new Round(true, round.beganNanos(), round.stepsLeft(), round.store());
            return true;
        }
        if (event.ends(round.store())) {
            t.node.round = new Round(round.written(), round.beganNanos(), round.stepsLeft(), 0);
            return true;
        }
        if (event instanceof Event.PeerRequest(long call, Message.Stamp request)) {
            if (SecondarySession.isCurrent(t, request.session())) {
                t.node.stamp = Math.max(t.node.stamp, request.stamp());
                SecondarySession.confirmWhenStored(t, call);
            } else {
                t.reject(new Requester.Peer(call), SecondarySession.OVER);
            }
            return true;
        }
        for (PeerState peer : t.node.secondaries()) {
            if (event.ends(peer.stampCall)) {
                peer.stampCall = 0;
                event.failure()
                        .ifPresent(reason -> t.secondaryFailed(peer, "the secondary did not store a stamp: " + reason));
                return true;
            }
        }
        return false;
    }

    /// Takes the next step, and sends the stamp to the secondaries that lack it. It runs after every event.
    public static void proceed(Transition<?> t) {
        boolean isPrimary = t.node.role == Role.PRIMARY && t.node.state != State.FAILED;
        if (isPrimary) {
            step(t);
        }
        for (PeerState peer : t.node.secondaries()) {
            if (isPrimary && t.receivesStamps(peer) && peer.stampCall == 0 && isPending(t, peer)) {
                peer.sentStamp = t.node.stamp;
                peer.stampCall = t.send(peer.name, new Message.Stamp(peer.session.orElseThrow(), t.node.stamp));
            }
        }
    }

    /// Forgets what was sent to a secondary, when a session with it begins or ends.
    public static void forget(PeerState peer) {
        peer.sentStamp = 0;
        peer.stampCall = 0;
    }

    private static void step(Transition<?> t) {
        Round round = t.node.round;
        boolean begins = round.stepsLeft() == 0;
        if ((begins && !(round.written() && t.nanos - round.beganNanos() >= Timing.STAMP_NANOS))
                || round.store() != 0
                || !t.mayAdvanceStamp()
                || t.node.secondaries().stream().anyMatch(it -> t.receivesStamps(it) && isPending(t, it))) {
            return;
        }
        t.node.stamp++;
        long store = t.store(t.record());
        if (begins) {
            t.act(new Action.WatchWrites());
            t.node.round = new Round(false, t.nanos, STEPS - 1, store);
        } else {
            t.node.round = new Round(round.written(), round.beganNanos(), round.stepsLeft() - 1, store);
        }
    }
}
