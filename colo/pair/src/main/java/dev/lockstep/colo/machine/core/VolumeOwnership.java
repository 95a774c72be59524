package dev.lockstep.colo.machine.core;

import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Ownership;
import dev.lockstep.colo.machine.Role;
import java.util.List;
import java.util.Optional;
import java.util.stream.Stream;

/// Decides which client group may write, and stores and replicates the decision before the group's first write.
///
/// A secondary stores the owner before it confirms it, so a restart does not bring a former owner back. If the last
/// primary ran a release that stores no owner, the term that each group presents decides between groups.
public final class VolumeOwnership {
    /// The reason given to a group that has lost ownership.
    public static final String REVOKED =
            "another host has written to the volume and owns it now; only one host may write at a time";

    private VolumeOwnership() {}

    /// Handles the events that concern ownership, and returns whether the event was one.
    public static boolean handle(Transition<?> t, Event event) {
        if (event instanceof Event.OperatorCommand(long request, Order.Acquire acquire)) {
            acquire(t, request, acquire);
        } else if (event instanceof Event.PeerRequest(long call, Message.SetOwner message)) {
            accept(t, call, message);
        } else {
            for (PeerState peer : t.node.secondaries()) {
                if (confirms(t, peer, event)) {
                    return true;
                }
            }
            return false;
        }
        return true;
    }

    private static void accept(Transition<?> t, long call, Message.SetOwner request) {
        if (!SecondarySession.isCurrent(t, request.session())) {
            t.reject(new Requester.Peer(call), SecondarySession.OVER);
            return;
        }
        t.node.owner = Ownership.newer(Optional.of(request.owner()), t.node.owner);
        if (t.node.owner.equals(t.node.storedOwner) && t.node.ownerStore == 0) {
            t.accept(new Requester.Peer(call));
        } else {
            SecondarySession.confirmWhenStored(t, call);
        }
    }

    /// Handles the outcome of a secondary's [Message.SetOwner], and returns whether the event was that.
    private static boolean confirms(Transition<?> t, PeerState peer, Event event) {
        if (!event.ends(peer.ownerCall)) {
            return false;
        }
        peer.ownerCall = 0;
        event.failure()
                .ifPresent(reason ->
                        t.secondaryFailed(peer, "the secondary did not record the volume's owner: " + reason));
        if (event.failure().isPresent() && peer.session.isPresent()) {
            // A pair's primary that is leaving keeps its session.
            rejectWaiting(t, "this node does not serve the volume");
        }
        return true;
    }

    private static void acquire(Transition<?> t, long request, Order.Acquire order) {
        Requester requester = new Requester.Operator(request);
        if (t.node.acknowledgement().holds()) {
            t.reject(requester, "this node does not serve the volume");
            return;
        }
        if (t.node.owner.filter(owner -> owner.group().equals(order.group())).isEmpty()) {
            Optional<Ownership> next = Ownership.grant(t.node.owner, order.group(), order.heldTerm(), t.node.epoch());
            if (next.isEmpty()) {
                t.reject(requester, REVOKED);
                return;
            }
            rejectWaiting(t, "another host acquired the volume at the same time");
            t.node.owner = next;
        }
        t.node.ownerRequests =
                Stream.concat(t.node.ownerRequests.stream(), Stream.of(request)).toList();
    }

    /// Whether the secondary of a session has yet to confirm the owner.
    public static boolean isPending(Transition<?> t, PeerState peer) {
        return peer.session.isPresent() && (peer.ownerCall != 0 || !t.node.owner.equals(peer.replicatedOwner));
    }

    /// Notes that a store, which includes the owner, has begun.
    public static void storing(NodeState node, long ticket) {
        if (!node.owner.equals(node.storedOwner)) {
            node.storedOwner = node.owner;
            node.ownerStore = ticket;
        }
    }

    /// Notes that a store is durable.
    public static void stored(NodeState node, long ticket) {
        if (node.ownerStore == ticket) {
            node.ownerStore = 0;
        }
    }

    /// Stores the owner and sends it to the secondary, or answers the requests that waited for that. It runs after
    /// every event.
    public static void replicate(Transition<?> t) {
        if (!t.node.ownerRequests.isEmpty()
                && !t.node.owner.equals(t.node.storedOwner)
                && !t.node.acknowledgement().holds()) {
            long _ = t.store(t.record());
        }
        boolean pending = false;
        for (PeerState peer : t.node.secondaries()) {
            if (t.node.role != Role.PRIMARY || peer.session.isEmpty()) {
                peer.ownerCall = 0;
                peer.replicatedOwner = Optional.empty();
            } else if (isPending(t, peer)) {
                pending = true;
                if (peer.ownerCall == 0) {
                    peer.replicatedOwner = t.node.owner;
                    peer.ownerCall = t.send(
                            peer.name, new Message.SetOwner(peer.session.orElseThrow(), t.node.owner.orElseThrow()));
                }
            }
        }
        if (pending || t.node.ownerRequests.isEmpty()) {
            return;
        }
        if (t.node.acknowledgement().holds()) {
            rejectWaiting(t, "this node does not serve the volume");
        } else if (t.node.ownerStore == 0) {
            t.node.ownerRequests.forEach(request -> t.accept(new Requester.Operator(request)));
            t.node.ownerRequests = List.of();
        }
    }

    private static void rejectWaiting(Transition<?> t, String reason) {
        t.node.ownerRequests.forEach(request -> t.reject(new Requester.Operator(request), reason));
        t.node.ownerRequests = List.of();
    }
}
