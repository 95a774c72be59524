package dev.lockstep.colo.machine;

import dev.lockstep.colo.machine.core.VolumeOwnership;
import dev.lockstep.colo.volume.RegisterHistory;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Simulates clients on three hosts that use the volume through either node, and checks their results.
///
/// Ownership and the read lease are the real state machine's. The forwarder is modelled: a request may be
/// delayed for any time, its reply may be lost, and a client may give up its channel at any moment, acquire
/// the volume again and resend. A host has one request outstanding.
///
/// `VolumeFaultsTest` runs the real volume, whose threads and sockets cannot be simulated, through fewer histories.
final class Clients {
    static final String LOSS_IS_MARKED = "a primary that lacks an acknowledged write serves in a marked generation";

    private static final int HOSTS = 3;

    /// A read or a write, from its invocation to its response. Times count moves.
    private static final class Request {
        final int block;
        final boolean write;
        final long begin;
        int value;
        long end = RegisterHistory.NEVER;

        Request(int block, boolean write, int value, long begin) {
            this.block = block;
            this.write = write;
            this.value = value;
            this.begin = begin;
        }
    }

    /// A write channel on one data path of a node.
    private record Channel(PairHost node, int pathNumber, long id) {}

    /// A request on its way to a node. A read has no channel.
    private record Packet(
            Client client,
            Request request,
            PairHost node,
            @Nullable Channel channel) {}

    /// A write, and the history in which it was acknowledged.
    private record AcknowledgedWrite(int stamp, Identity identity) {}

    private static final class Client {
        Nonce group = new Nonce(0, 0);
        long term;
        long acquisition;

        @Nullable
        Request request;

        @Nullable
        Channel channel;
    }

    /// The writes that were sent again, and those that were rejected for lack of ownership.
    int resent;

    int revoked;

    private final PairWorld world;
    private final List<Client> clients = new ArrayList<>();
    private final List<Request> history = new ArrayList<>();
    private final List<Packet> packets = new ArrayList<>();
    private final Map<PairHost.Write, Packet> executing = new HashMap<>();
    private final Map<PairHost, Channel> channels = new HashMap<>();
    private final List<Runnable> grants = new ArrayList<>();
    /// The disks hold a stamp that increases with each execution of a write, which the other rules rely on.
    private final Map<Integer, Integer> valueOfStamp = new HashMap<>();

    /// The last acknowledged write of each block, also in histories whose guest does not use these clients.
    private final Map<Integer, AcknowledgedWrite> lastWrites = new HashMap<>();

    private long time;

    /// The highest term in which a write has been acknowledged, and the time of its first acknowledgement.
    private long ownerTerm;

    private long ownerSince;

    Clients(PairWorld world) {
        this.world = world;
    }

    boolean areActive() {
        return !clients.isEmpty();
    }

    void start() {
        for (int host = 0; host < HOSTS; host++) {
            clients.add(new Client());
            clients.getLast().group = world.nonce();
        }
    }

    void move(PairWorkload workload) {
        time++;
        Client client = clients.get(world.random.nextInt(HOSTS));
        int roll = world.random.nextInt(10);
        if (roll < 4 && !packets.isEmpty()) {
            deliver(workload, world.random.nextInt(packets.size()));
        } else if (roll < 6 && !grants.isEmpty()) {
            grants.removeFirst().run();
        } else if (client.request == null) {
            // The first host writes most, so that ownership does not move with every write.
            boolean write = world.chance(client.equals(clients.getFirst()) ? 70 : 10);
            client.request = new Request(world.random.nextInt(Host.BLOCKS), write, write ? world.value() : 0, time);
            history.add(client.request);
            send(client, client.request);
        } else if (world.chance(15)) {
            client.channel = null;
            resent += client.request.write ? 1 : 0;
            send(client, client.request);
        }
    }

    private void send(Client client, Request request) {
        PairHost node = world.chance(50) ? world.a : world.b;
        if (!request.write) {
            packets.add(new Packet(client, request, node, null));
        } else if (client.channel != null) {
            packets.add(new Packet(client, request, client.channel.node(), client.channel));
        } else if (node.is(Role.PRIMARY)) {
            client.acquisition = world.id();
            world.runtime.step(
                    node, new Event.OperatorCommand(client.acquisition, new Order.Acquire(client.group, client.term)));
        }
    }

    /// A node has answered a command, which may be an acquisition.
    void answered(PairHost node, Action.Answer answer) {
        for (Client client : clients) {
            if (client.acquisition != answer.request()) {
                continue;
            }
            if (answer.refusal().map(Refusal::reason).equals(Optional.of(VolumeOwnership.REVOKED))) {
                // The write fails, and a new client starts on that host.
                revoked++;
                client.request = null;
                client.group = world.nonce();
                client.term = 0;
            } else if (answer.refusal().isEmpty()) {
                long term = node.up().owner().orElseThrow().term();
                open(client, new Channel(node, node.pathNumber, answer.request()), term);
            }
        }
    }

    /// Fences the node's last channel, and hands the new one to the client when the last has drained.
    private void open(Client client, Channel channel, long term) {
        channels.put(channel.node(), channel);
        grants.add(new Runnable() {
            @Override
            public void run() {
                if (channel.node().writes.stream().anyMatch(executing::containsKey)) {
                    grants.add(this);
                } else if (client.acquisition == channel.id() && client.request != null && client.request.write) {
                    client.term = term;
                    client.channel = channel;
                    send(client, client.request);
                }
            }
        });
    }

    private void deliver(PairWorkload workload, int index) {
        Packet packet = packets.get(index);
        PairHost node = packet.node();
        Request request = packet.request();
        boolean serving = node.is(Role.PRIMARY) && node.up().state() != State.FAILED;
        if (serving && (!node.admitsWrites() || node.isBusy(request.block) || world.chance(30))) {
            return;
        }
        packets.remove(index);
        Channel channel = packet.channel();
        if (!serving) {
            return;
        }
        if (channel == null) {
            if (request.equals(packet.client().request) && world.mutation.mayRead(node.up(), world.nanos())) {
                request.value = valueOfStamp.getOrDefault(node.view(request.block), 0);
                respond(packet);
            }
        } else if (!world.mutation.fencesWriters()
                || (channel.equals(channels.get(node)) && channel.pathNumber() == node.pathNumber)) {
            int stamp = world.value();
            valueOfStamp.put(stamp, request.value);
            executing.put(workload.send(node, request.block, stamp, false), packet);
        }
    }

    /// A primary has acknowledged a write.
    void acknowledged(PairHost primary, PairHost.Write write) {
        if (primary.up().forwardsClients() && primary.up().isLossRecorded()) {
            Identity identity = primary.up().durableIdentity().orElseThrow();
            requireLossMarked(primary, identity);
            lastWrites.put(write.block, new AcknowledgedWrite(write.value, identity));
        }
        Packet packet = executing.remove(write);
        if (packet == null
                || world.chance(10)
                || !packet.request().equals(packet.client().request)
                || !Objects.equals(packet.channel(), packet.client().channel)) {
            return;
        }
        long term = packet.client().term;
        Invariants.require(term >= ownerTerm || packet.request().begin <= ownerSince, "a former owner's writes fail");
        if (term > ownerTerm) {
            ownerTerm = term;
            ownerSince = time;
        }
        respond(packet);
    }

    /// Checks that a host which acknowledged a write can tell from a primary's history that the write may be lost.
    private void requireLossMarked(PairHost primary, Identity identity) {
        lastWrites.forEach((block, last) -> Invariants.require(
                primary.view(block) >= last.stamp() || identity.lossSince(last.identity()) != WriteLoss.NONE,
                LOSS_IS_MARKED));
    }

    private void respond(Packet packet) {
        packet.request().end = ++time;
        packet.client().request = null;
        world.trace(() -> "a client's %s of %d in block %d completes"
                .formatted(packet.request().write ? "write" : "read", packet.request().value, packet.request().block));
    }

    /// Checks that each block is a linearizable register.
    void check() {
        RegisterHistory.violation(history.stream()
                        .map(it -> new RegisterHistory.Access(it.block, it.write, it.value, it.begin, it.end))
                        .toList())
                .ifPresent(violation -> Invariants.require(false, violation));
    }
}
