package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.core.Requester;
import java.util.List;
import java.util.stream.Stream;

/// Clears the marks of the idle regions before a member stops, so that nothing is compared after a clean restart.
///
/// A member with marks delays its stop. The primary then sweeps without pauses, and keeps serving.
///
/// @param left primary: the sweeps that have yet to begin
/// @param waiting primary: the calls of the members that wait for the sweeps
/// @param call secondary: its request to the primary, until that is answered
/// @param stopping whether this node's own stop has asked for the sweeps
record FinalSweeps(int left, List<Long> waiting, long call, boolean stopping) {
    static final FinalSweeps NONE = new FinalSweeps(0, List.of(), 0, false);

    /// Returns whether the stop of an idle node waits for sweeps. The first call starts them.
    static boolean delays(MemberTransition t, Order.Quit order) {
        FinalSweeps now = t.node.finalSweeps;
        boolean isPrimary = t.node.role == Role.PRIMARY;
        if (order.latestNanos() - t.nanos <= 0
                || !(isPrimary ? Sweep.isPossible(t) : t.node.inSync() && t.peer.connected)) {
            return false;
        }
        if (now.stopping) {
            return isPrimary ? (now.left > 0 || !Sweep.hasEnded(t)) : now.call != 0;
        }
        if (t.node.sweepsLeft == 0) {
            return false;
        }
        long call =
                isPrimary ? 0 : t.send(t.membership().primary(), new Message.Stopping(t.peer.session.orElseThrow()));
        t.node.finalSweeps = new FinalSweeps(isPrimary ? now.started() : 0, now.waiting, call, true);
        return true;
    }

    /// Returns the sweeps that are left after a request, which shares those that are in progress.
    private int started() {
        return left > 0 || !waiting.isEmpty() ? left : Sweep.ROUNDS;
    }

    /// Handles a member's [Message.Stopping] on the primary.
    static void request(MemberTransition t, long call) {
        FinalSweeps now = t.node.finalSweeps;
        t.node.finalSweeps = new FinalSweeps(
                now.started(),
                Stream.concat(now.waiting.stream(), Stream.of(call)).toList(),
                0,
                now.stopping);
    }

    /// Handles the primary's answer on a secondary, and returns whether the event was that.
    static boolean handle(MemberTransition t, Event event) {
        FinalSweeps now = t.node.finalSweeps;
        if (event.ends(now.call)) {
            t.node.finalSweeps = new FinalSweeps(now.left, now.waiting, 0, now.stopping);
        }
        return event.ends(now.call);
    }

    /// Begins the primary's next sweep, or answers the members that wait. It runs after every event.
    static void proceed(MemberTransition t) {
        FinalSweeps now = t.node.finalSweeps;
        if (now.left == 0 && now.waiting.isEmpty()) {
            return;
        }
        if (!Sweep.isPossible(t) || (now.left == 0 && Sweep.hasEnded(t))) {
            end(t);
        } else if (Sweep.hasEnded(t)) {
            Sweep.beginIfReady(t);
            t.node.finalSweeps = new FinalSweeps(now.left - 1, now.waiting, 0, now.stopping);
        }
    }

    /// Lets the members that wait stop.
    static void end(MemberTransition t) {
        FinalSweeps now = t.node.finalSweeps;
        now.waiting.forEach(call -> t.accept(new Requester.Peer(call)));
        t.node.finalSweeps = new FinalSweeps(0, List.of(), 0, now.stopping);
    }
}
