package dev.lockstep.colo.machine.members;

import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.machine.core.PeerState;
import dev.lockstep.colo.machine.core.Requester;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;

/// The primary's rules for the in-sync set of the membership record.
///
/// A write is acknowledged when every member of the set has it. A member is removed before anything is acknowledged
/// without it, and added only after it has every write and is required for each new one. While a change is not known to
/// be stored, the members of both sets count. The set never shrinks below the minimum, so that lost members stay
/// promotable while writes wait.
final class InSyncSet {
    private InSyncSet() {}

    /// Whether a member may be promoted under a record that the arbiter, or a restart of this node, could still use.
    private static boolean contains(MemberState node, MemberPeer member) {
        Recording recording = node.recording;
        return node.membership.orElseThrow().inSync().contains(member.name)
                || (recording.proposal.isPresent()
                        && recording.proposal.get().next().inSync().contains(member.name))
                || (recording.durable.isPresent()
                        && recording.durable.get().inSync().contains(member.name));
    }

    /// Whether another member may be promotable.
    static boolean hasOthers(MemberState node) {
        return node.members.values().stream().anyMatch(member -> contains(node, member));
    }

    /// Whether no other member can have been promoted at a time. It runs for every read.
    static boolean grantsLease(MemberState node, long nanos) {
        for (MemberPeer member : node.members.values()) {
            if (!member.grantsLease(nanos, node.settings) && contains(node, member)) {
                return false;
            }
        }
        return true;
    }

    /// Returns what the primary's writes wait for.
    static Optional<String> holdReason(MemberState node) {
        Membership record = node.membership.orElseThrow();
        List<String> missing = new ArrayList<>();
        int present = 1;
        for (MemberPeer member : node.members.values()) {
            if (member.required) {
                present += record.inSync().contains(member.name) ? 1 : 0;
            } else if (contains(node, member)) {
                missing.add(member.name);
            }
        }
        if (present < minimum(node)) {
            return Optional.of(
                    minimum(node) + " members in sync (the minimum), and " + present + (present == 1 ? " is" : " are"));
        }
        if (!missing.isEmpty()) {
            return Optional.of(String.join(" and ", missing) + ", or for the arbiter to record the loss");
        }
        // A removed member is no longer listed, and counts until its removal is stored.
        boolean stored = node.recording
                .durable
                .filter(it -> it.equals(record)
                        || it.inSync().stream()
                                .allMatch(name -> record.member(name).isPresent()))
                .isPresent();
        return stored ? Optional.empty() : Optional.of("the state file");
    }

    /// Returns how many members must have a write or a snapshot.
    static int minimum(MemberState node) {
        return node.recording.overridden ? 1 : node.membership.orElseThrow().minimum();
    }

    /// Submits the change that the primary's sessions call for, or repeats one that has failed.
    static void proceed(MemberTransition t) {
        Optional<Recording.Proposal> pending = t.node.recording.proposal;
        if (pending.isPresent()) {
            PeerState.Attempt attempt = pending.get().attempt();
            if (attempt.call() == 0 && t.nanos - attempt.triedNanos() >= Timing.PROBE_NANOS) {
                propose(t, pending.get().next());
            }
            return;
        }
        Membership record = t.membership();
        Set<String> wanted = wanted(t);
        int configured = Math.min(t.settings.minReplicas(), record.members().size());
        if (!wanted.equals(record.inSync())) {
            propose(t, record.next(t.name(), wanted));
        } else if (configured != 0 && configured != record.minReplicas()) {
            propose(t, record.setting(configured, record.writers()));
        } else if (t.node.recording.regression.isPresent()) {
            propose(t, record);
        } else if (t.node.recording.overridden && required(t).size() >= record.minimum()) {
            t.node.recording.overridden = false;
        }
    }

    /// Returns the primary, and the members of the set that receive every write.
    private static Set<String> required(MemberTransition t) {
        Set<String> names = new TreeSet<>(Set.of(t.name()));
        for (MemberPeer member : t.node.members.values()) {
            if (member.required && (member.isEqual() || t.membership().inSync().contains(member.name))) {
                names.add(member.name);
            }
        }
        return names;
    }

    private static Set<String> wanted(MemberTransition t) {
        Set<String> wanted = required(t);
        boolean mayDrop = wanted.size() >= minimum(t.node);
        for (MemberPeer member : t.node.members.values()) {
            if (t.membership().inSync().contains(member.name)
                    && (!mayDrop || t.nanos - member.droppableNanos < 0 || member.isAwaited(t.nanos))) {
                wanted.add(member.name);
            }
        }
        return wanted;
    }

    /// Submits a change that the primary has decided on itself.
    static void propose(MemberTransition t, Membership next) {
        propose(t, next, Requester.SELF);
    }

    private static void propose(MemberTransition t, Membership next, Requester requester) {
        boolean mayRestore = t.node.recording.overridden || grantsLease(t.node, t.nanos);
        long _ = MembershipUpdates.propose(t, t.record().identity(), next, requester, mayRestore, Optional.empty());
    }

    /// Carries out an operator's change. No other is in flight.
    static void change(MemberTransition t, Requester requester, Order.Change order) {
        if (Revert.disturbsClients(t, order)) {
            t.reject(requester, Revert.HAS_CLIENTS);
            return;
        }
        try {
            changed(t, order).ifPresentOrElse(next -> propose(t, next, requester), () -> t.accept(requester));
        } catch (IllegalArgumentException e) {
            boolean isAboutMembers = !(order instanceof Order.AllowSnapshots || order instanceof Order.Revert);
            t.reject(requester, (isAboutMembers ? "cannot change the members: " : "") + e.getMessage());
        }
    }

    /// Returns the record after a change; empty if it is in effect already.
    private static Optional<Membership> changed(MemberTransition t, Order.Change order) {
        Membership record = t.membership();
        return switch (order) {
            case Order.AllowSnapshots _ -> Revert.allowingSnapshots(t);
            case Order.Revert(Optional<Nonce> snapshot) -> Revert.intending(t, snapshot);
            case Order.AddMember(Member member) ->
                record.members().contains(member) ? Optional.empty() : adding(t, member);
            case Order.RemoveMember(String name, boolean force) ->
                record.member(name).map(_ -> removing(t, name, force));
            case Order.SetAddresses(List<Member> members) -> record.withAddresses(members);
            case Order.SetMinReplicas(int count) -> {
                if (t.settings.minReplicas() != 0 && t.settings.minReplicas() != count) {
                    throw new IllegalArgumentException("the primary's configuration sets the minimum; change it there");
                }
                yield count == record.minReplicas()
                        ? Optional.empty()
                        : Optional.of(record.setting(count, record.writers()));
            }
            case Order.SetWriters(Set<String> hosts) ->
                hosts.equals(record.writers())
                        ? Optional.empty()
                        : Optional.of(record.setting(record.minReplicas(), hosts));
        };
    }

    /// Adds a member to the record, or records the new address of this node or of a member without a session.
    private static Optional<Membership> adding(MemberTransition t, Member member) {
        boolean isSelf = member.name().equals(t.name());
        if (isSelf && !t.settings.members().members().contains(member)) {
            throw new IllegalArgumentException(member.name()
                    + " is the primary, and its configuration has another address; give a new member another name");
        }
        MemberPeer peer = t.node.members.get(member.name());
        return isSelf || (peer != null && peer.stage.compareTo(MemberPeer.Stage.JOINING) < 0)
                ? t.membership().withAddresses(List.of(member))
                : Optional.of(t.membership().adding(member));
    }

    private static Membership removing(MemberTransition t, String name, boolean force) {
        if (name.equals(t.name())) {
            throw new IllegalArgumentException(name + " is the primary; run `lockstep colo switchover` first");
        }
        if (t.membership().minReplicas() >= t.membership().members().size()) {
            throw new IllegalArgumentException(
                    "fewer members than the minimum would be left; lower --min-replicas first");
        }
        Membership next = t.membership().removing(name);
        Set<String> left = required(t);
        // Two copies are kept while the volume has other members that are to hold the second one.
        if (left.remove(name)
                && !force
                && left.size()
                        < Math.max(next.minimum(), Math.min(2, next.members().size()))) {
            throw new IllegalArgumentException(
                    "without %s too few members would be in sync; wait for the others, or pass --force"
                            .formatted(name));
        }
        return next;
    }

    /// Whether the primary may have lost unflushed writes before its promotion.
    static boolean followsCrash(MemberState node) {
        return WriteLoss.of(node.record.orElseThrow().identity().generation()) != WriteLoss.NONE;
    }
}
