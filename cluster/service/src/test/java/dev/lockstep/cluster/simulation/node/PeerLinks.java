package dev.lockstep.cluster.simulation.node;

import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Event.FailureSource;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Refusal;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.protocol.ArbiterComparison;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// A replica's requests and heartbeats to the other members, and its changes of the membership record.
final class PeerLinks {
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(2);

    /// The work of a call, on the replica that receives it.
    interface Work<T> {
        T run(SimulatedReplica peer) throws IOException, InterruptedException;
    }

    /// The heartbeats of a session.
    private static final class Heartbeat {
        final Nonce session;
        final String member;

        /// Null after the connection has ended.
        @Nullable
        SimulatedReplica listener;

        long dueNanos;

        Heartbeat(Nonce session, String member, @Nullable SimulatedReplica listener) {
            this.session = session;
            this.member = member;
            this.listener = listener;
        }
    }

    final ArbiterComparison comparison;

    private final SimulatedReplica replica;
    private final NodeFabric fabric;
    private final String machine;

    /// In the order of the members' names. It is replaced, not changed.
    private List<Heartbeat> heartbeats = List.of();

    PeerLinks(SimulatedReplica replica) {
        this.replica = replica;
        fabric = replica.fabric;
        machine = replica.host.name;
        comparison = new ArbiterComparison(replica.host.arbiter, replica::node, this::compareArbiters);
    }

    private JsonNode compareArbiters(String member, LinkProtocol.Call call) throws IOException {
        JsonNode sent = call.arguments();
        String store = call(
                member,
                peer -> peer.peers.comparison.receive(
                        sent.path("primary").asString(), sent.path("store").asString()));
        return Json.object().put("store", store);
    }

    /// Calls a member's replica.
    ///
    /// @throws QmpException if its host runs none of this volume
    <T> T call(String member, Work<T> work) throws IOException {
        SimulatedNodes host = fabric.host(member);
        if (host == null
                || !replica.volume.hasAddressOf(host)
                || !fabric.await(() -> fabric.connects(machine, member), CONNECT_TIMEOUT)) {
            throw new IOException("cannot connect to %s: no route to the host".formatted(member));
        }
        return fabric.call(machine, host, SimulatedReplica.IO_TIMEOUT, replica::isEnded, () -> {
            SimulatedReplica peer = host.replicaOf(replica.volume);
            if (peer == null) {
                throw new QmpException("the host %s has no replica of '%s'".formatted(member, replica.volume.name));
            }
            return work.run(peer);
        });
    }

    /// Sends a request, and returns its outcome.
    Event exchange(Action.Send send) throws InterruptedException {
        boolean joins = send.request() instanceof Message.Query query && query.joining();
        long size = replica.stored.size;
        try {
            Action outcome = call(send.member(), peer -> peer.peers.answer(send.request(), joins ? size : 0));
            if (outcome instanceof Action.Refuse refuse) {
                return new Event.Refused(send.call(), refuse.refusal());
            }
            if (joins) {
                comparison.send(send.member());
            }
            return new Event.Replied(send.call(), ((Action.Reply) outcome).reply());
        } catch (QmpException e) {
            return new Event.Refused(send.call(), Refusal.of(e.description()));
        } catch (IOException e) {
            return new Event.Unreachable(send.call(), String.valueOf(e.getMessage()));
        }
    }

    /// @param minBytes the size to which a smaller disk is grown first
    private Action answer(Message.Request request, long minBytes) throws IOException, InterruptedException {
        if (!replica.volume.identity().admits(request)) {
            throw new QmpException(
                    "this replica belongs to another volume with the name '%s'".formatted(replica.volume.name));
        }
        Action outcome = replica.receive(request);
        if (outcome instanceof Action.Reply && replica.stored.size < minBytes) {
            if (replica.receive(new Message.Grow("", minBytes)) instanceof Action.Refuse refuse) {
                throw new QmpException("the disks differ in size, and the secondary's does not grow: "
                        + refuse.refusal().reason());
            }
            throw new IOException("the secondary's disk was smaller and has been grown; it needs a resync");
        }
        return outcome instanceof Action.Reply(long call, Message.Joined joined)
                ? new Action.Reply(call, new Message.Joined(joined.session(), replica.stored.diverged()))
                : outcome;
    }

    /// Changes the membership record, and returns the outcome.
    Event replaceMembership(Action.ReplaceMembership change) throws InterruptedException {
        try {
            if (replica.node().role() == Role.SECONDARY) {
                comparison.requireStoreOfPrimary();
            } else if (!change.expected().equals(replica.node().membership())) {
                comparison.announce();
            }
            return new Event.MembershipReplaced(
                    change.ticket(), replica.host.arbiter.replace(change.history(), change.expected(), change.next()));
        } catch (IOException e) {
            return new Event.Failed(change.ticket(), FailureSource.ARBITER, String.valueOf(e.getMessage()));
        }
    }

    /// Returns the replica that a member runs now; null if there is none.
    @Nullable
    SimulatedReplica find(String member) {
        SimulatedNodes host = fabric.host(member);
        return host == null ? null : host.replicaOf(replica.volume);
    }

    /// Keeps heartbeats going for exactly these sessions.
    void beat(Map<Nonce, String> sessions) {
        List<Heartbeat> next = new ArrayList<>();
        for (Heartbeat heartbeat : heartbeats) {
            if (sessions.containsKey(heartbeat.session)) {
                next.add(heartbeat);
            } else {
                hangUp(heartbeat);
            }
        }
        sessions.forEach((session, member) -> {
            if (next.stream().noneMatch(it -> it.session.equals(session))) {
                next.add(new Heartbeat(session, member, find(member)));
            }
        });
        next.sort(Comparator.comparing(it -> it.member));
        heartbeats = next;
    }

    private void hangUp(Heartbeat heartbeat) {
        SimulatedReplica listener = heartbeat.listener;
        Optional<Nonce> session = Optional.of(heartbeat.session);
        if (listener != null) {
            fabric.deliver(
                    machine,
                    heartbeat.member,
                    () -> !listener.isEnded() && listener.node().session().equals(session),
                    () -> listener.post(new Event.LinkLost(session, "the primary's heartbeat connection ended")));
        }
    }

    /// Exchanges the heartbeats that are due. They take no time, which halves the cost of an idle volume.
    void sendHeartbeats(long nanos) {
        for (Heartbeat heartbeat : heartbeats) {
            SimulatedReplica listener = heartbeat.listener;
            boolean broken = listener == null || listener.isEnded();
            if ((nanos < heartbeat.dueNanos && (listener == null || !broken))
                    || replica.isEnded()
                    || !fabric.connects(machine, heartbeat.member)) {
                continue;
            }
            if (listener == null || broken) {
                heartbeat.listener = null;
                heartbeat.dueNanos = Long.MAX_VALUE;
                replica.post(new Event.LinkLost(Optional.of(heartbeat.session), "the connection has ended"));
            } else if (listener.host.answers(machine)) {
                // The ticks drift, and a heartbeat must not miss the one at which it is due.
                heartbeat.dueNanos = nanos + replica.node().heartbeatNanos(heartbeat.member) - Timing.TICK_NANOS / 2;
                listener.handleNow(new Event.Heard(heartbeat.session));
                replica.handleNow(new Event.Heard(heartbeat.session));
                if (listener.node().confirms(heartbeat.session)) {
                    replica.handleNow(new Event.Confirmed(heartbeat.session, nanos));
                }
                replica.path.checkTarget(heartbeat.session);
            }
        }
    }
}
