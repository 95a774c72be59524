package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.SecondarySession;
import java.util.Optional;

/// Has the members store the membership record whenever its [Membership#snapshots] change.
///
/// A member that only polled the arbiter could start an earlier release on a disk with a journal. After the loss of
/// the arbiter's data it could also serve a half-reverted disk, or repeat a revert that later writes have followed.
final class SnapshotAnnouncement {
    private SnapshotAnnouncement() {}

    /// Whether the primary and every member that receives its writes have stored the present state.
    static boolean isComplete(MemberState node) {
        Optional<Membership.Snapshots> present = node.membership.orElseThrow().snapshots();
        return node.recording.durable.flatMap(Membership::snapshots).equals(present)
                && node.members.values().stream().allMatch(it -> !it.required || isStored(it, present));
    }

    private static boolean isStored(MemberPeer member, Optional<Membership.Snapshots> present) {
        return member.announceCall == 0 && member.announced.equals(present);
    }

    static void proceed(MemberTransition t) {
        Optional<Membership.Snapshots> present = t.membership().snapshots();
        for (MemberPeer member : t.node.members.values()) {
            if (member.session.isPresent() && member.announceCall == 0 && !member.announced.equals(present)) {
                member.announced = present;
                member.announceCall = t.send(member.name, new Message.Announce(member.session.get(), t.membership()));
            }
        }
    }

    /// Handles a member's answer, and returns whether the event was one.
    static boolean handle(MemberTransition t, Event event) {
        for (MemberPeer member : t.node.members.values()) {
            if (event.ends(member.announceCall)) {
                member.announceCall = 0;
                event.failure()
                        .ifPresent(reason ->
                                MemberSession.lose(t, member, "it did not store the membership record: " + reason));
                return true;
            }
        }
        return false;
    }

    /// Handles the primary's request on a secondary.
    static void accept(MemberTransition t, long call, Message.Announce request) {
        if (!SecondarySession.isCurrent(t, request.session())) {
            t.reject(new Requester.Peer(call), SecondarySession.OVER);
            return;
        }
        MembershipUpdates.learn(t, request.membership());
        SecondarySession.confirmWhenStored(t, call);
    }
}
