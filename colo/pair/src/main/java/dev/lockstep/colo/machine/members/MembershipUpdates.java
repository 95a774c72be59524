package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.core.Demotion;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import dev.lockstep.colo.machine.core.Stamps;
import dev.lockstep.colo.machine.members.Recording.Proposal;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;

/// Keeps a member's copy of the membership record up to date, and submits changes to the arbiter.
///
/// A node adopts every newer record that it sees, at the arbiter or in a reply. An older one at the arbiter shows that
/// the arbiter has lost data. A node replaces that only when no other member of its in-sync set knows a newer record:
/// the first successor of a record is written by one of those members, which stores it before it acts on it. If that
/// member crashes in between, the loss has the effect of a restore.
final class MembershipUpdates {
    private MembershipUpdates() {}

    /// Handles a read of the record, or the outcome of a primary's change, and returns whether the event was one.
    static boolean handle(MemberTransition t, Event event) {
        if (event instanceof Event.MembershipRead(Optional<Membership> stored)) {
            observe(t, stored);
            return true;
        }
        Optional<Proposal> pending = t.node.recording.proposal.filter(
                it -> t.node.role == Role.PRIMARY && event.ends(it.attempt().call()));
        if (pending.isEmpty()) {
            return false;
        }
        if (event instanceof Event.MembershipReplaced(long _, Optional<Membership> stored)) {
            observe(t, stored);
            yieldToRival(t, stored);
        }
        t.node.recording.proposal.ifPresent(proposal -> failed(t, proposal, event.failure()));
        return true;
    }

    /// Steps down for another running primary that a restored arbiter names, or for any if the arbiter has no record.
    /// Neither could write its record again. The members then compare their records and elect one.
    private static void yieldToRival(MemberTransition t, Optional<Membership> stored) {
        if (t.node.role != Role.PRIMARY || InSyncSet.grantsLease(t.node, t.nanos)) {
            return;
        }
        t.node.members.values().stream()
                .filter(it -> stored.map(Membership::primary).orElse(it.name).equals(it.name))
                .filter(it -> it.error.filter(Refusal::isFromPrimary).isPresent())
                .findFirst()
                .ifPresent(rival -> Demotion.depose(
                        t,
                        stored.isPresent()
                                ? "etcd was restored, and names " + rival.name + " as the primary"
                                : "etcd has lost its data, and " + rival.name + " is a primary too"));
    }

    private static void failed(MemberTransition t, Proposal proposal, Optional<String> failure) {
        String reason = failure.orElse(
                "etcd was restored or has lost data; the membership record is written again when every member that was in sync is back");
        t.report("cannot change the membership record: " + reason);
        t.reject(proposal.requester(), reason + "; the change is repeated until the arbiter has stored it");
        t.node.recording.proposal = Optional.of(new Proposal(
                proposal.next(), proposal.history(), PeerState.Attempt.refusedAt(t.nanos), Requester.SELF));
    }

    /// Takes note of what the arbiter holds.
    static void observe(MemberTransition t, Optional<Membership> stored) {
        stored.ifPresent(it -> learn(t, it));
        if (t.node.role == Role.PRIMARY && !InSyncSet.grantsLease(t.node, t.nanos) && !t.node.recording.overridden) {
            stored.filter(it -> it.version() == t.membership().version()
                            && !it.primary().equals(t.name()))
                    .ifPresent(it ->
                            Demotion.depose(t, "etcd was restored, and names " + it.primary() + " as the primary"));
        }
        t.node.recording.regression =
                stored.equals(t.node.membership) ? Optional.empty() : Optional.of(new Recording.Regression(stored));
        t.node.recording
                .proposal
                .filter(it -> t.node.role == Role.PRIMARY && stored.equals(Optional.of(it.next())))
                .ifPresent(it -> complete(t, it));
    }

    /// Adopts a record of this volume if it is newer than the node's.
    static void learn(MemberTransition t, Membership seen) {
        if (t.node.record.isEmpty()
                || t.node.membership
                        .filter(it -> it.version() >= seen.version())
                        .isPresent()) {
            return;
        }
        Optional<Proposal> own =
                t.node.recording.proposal.filter(it -> it.next().equals(seen));
        if (t.node.role == Role.PRIMARY && own.isEmpty()) {
            Demotion.depose(t, seen.primary() + " has been promoted");
        }
        if (!t.peer.connected
                && own.isEmpty()
                && t.node.membership
                        .filter(it -> t.node.hasServed && it.primary().equals(seen.primary()))
                        .isEmpty()) {
            // The new primary gets the time to join this node. After a restart of all members it may be the last one.
            t.peer.heardNanos = t.nanos;
        }
        if (t.node.role == Role.PRIMARY
                && !seen.inSync().containsAll(t.membership().inSync())) {
            // A restore of etcd could make the removed members promotable again.
            Stamps.expedite(t);
            if (seen.inSync().size() == 1 && t.node.members.values().stream().noneMatch(it -> it.required)) {
                Stamps.leaveAllBehind(t);
            }
        }
        adopt(t, seen);
        long _ = t.store(t.record());
        own.filter(_ -> t.node.role == Role.PRIMARY).ifPresent(it -> complete(t, it));
    }

    private static void complete(MemberTransition t, Proposal proposal) {
        t.node.recording.proposal = Optional.empty();
        t.node.error = Optional.empty();
        t.accept(proposal.requester());
    }

    /// Replaces the node's record. The caller stores it.
    static void adopt(MemberTransition t, Membership next) {
        t.node.membership = Optional.of(next);
        t.node.recording.regression = Optional.empty();
        listMembers(t);
    }

    /// Creates the state of each member that has been added, and ends the session of each that has been removed.
    static void listMembers(MemberTransition t) {
        Map<String, MemberPeer> before = new LinkedHashMap<>(t.node.members);
        Map<String, MemberPeer> listed = new LinkedHashMap<>();
        for (Member member : t.node.memberList()) {
            if (!member.name().equals(t.name())) {
                MemberPeer known = before.remove(member.name());
                listed.put(member.name(), known == null ? new MemberPeer(member.name(), t.nanos) : known);
            }
        }
        before.values().forEach(removed -> MemberSession.end(t, removed, "the member has been removed"));
        t.node.members = listed;
    }

    /// Submits a change to the arbiter, and returns its ticket.
    ///
    /// @param mayRestore whether no other member can know a newer record
    static long propose(
            MemberTransition t,
            Identity history,
            Membership next,
            Requester requester,
            boolean mayRestore,
            Optional<String> fences) {
        Optional<Membership> expected = t.node.recording
                .regression
                .filter(_ -> mayRestore)
                .map(Recording.Regression::stored)
                .orElse(t.node.membership);
        long ticket = t.start(it -> new Action.ReplaceMembership(it, history, expected, next, fences));
        t.node.recording.proposal =
                Optional.of(new Proposal(next, history, PeerState.Attempt.inFlight(ticket, t.nanos), requester));
        return ticket;
    }
}
