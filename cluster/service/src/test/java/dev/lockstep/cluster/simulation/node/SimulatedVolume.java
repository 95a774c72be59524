package dev.lockstep.cluster.simulation.node;

import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.machine.WriteLoss;
import dev.lockstep.colo.node.NodeHost;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.colo.volume.ClientLayer;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.colo.volume.FailureHold;
import dev.lockstep.colo.volume.ReadOnlyExports;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.RequestStatistics;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// A volume on one host: its replica if there is one, its clients, and their route to the primary.
///
/// A real host polls the members for the route. Here the route is looked up whenever it is needed.
final class SimulatedVolume implements ServedVolume, Exports {
    /// The connections of this host that own the volume together.
    static final class Group {
        final Nonce id;

        /// The term in which the group became the owner; 0 before that.
        long term;

        boolean revoked;

        Group(Nonce id) {
            this.id = id;
        }
    }

    final SimulatedNodes host;
    final String name;
    final List<VolumeConnection> connections = new ArrayList<>();
    final RequestStatistics statistics = new RequestStatistics();

    /// The acknowledged writes that no flush has covered.
    final List<Write> unflushed = new ArrayList<>();

    NodeHost.PromotionListener promotions = NodeHost.PromotionListener.NONE;
    Optional<String> failure = Optional.empty();

    @Nullable
    SimulatedReplica replica;

    /// When the volume was attached, or its last replica ended.
    long downSinceNanos = Time.nanos();

    /// The size that new clients see; 0 before the first route or replica.
    long size;

    boolean supervised;
    private final FailureHold failureHold = new FailureHold();

    /// Whether the primary may lack [#unflushed], which are therefore read back before the next request.
    boolean suspect;

    private final VolumeIdentity identity;
    private final SortedSet<String> members = new TreeSet<>();
    private List<Member> addresses = List.of();
    private PrimaryPath.@Nullable Route route;
    private @Nullable Identity history;
    private @Nullable Nonce requiredGeneration;
    private @Nullable Group group;
    private @Nullable Export export;
    private long revertedAt;
    private final AtomicBoolean refused = new AtomicBoolean();
    private boolean lostWrites;
    private boolean changing;
    private boolean stopping;
    private boolean closed;

    SimulatedVolume(SimulatedNodes host, String name, VolumeIdentity identity) {
        this.host = host;
        this.name = name;
        this.identity = identity;
    }

    /// Whether the service has set the address at which a host listens, or none.
    boolean hasAddressOf(SimulatedNodes other) {
        return addresses.stream()
                .noneMatch(it -> it.name().equals(other.name)
                        && !it.monitor().equals(other.config.monitor().toString()));
    }

    void setAddresses(List<Member> next) {
        addresses = next;
        addMembers(next);
    }

    void addMembers(List<Member> more) {
        more.forEach(it -> members.add(it.name()));
    }

    boolean hasMember(String member) {
        SimulatedReplica own = replica;
        return own == null
                ? members.contains(member)
                : own.node().memberList().stream().anyMatch(it -> it.name().equals(member));
    }

    private void change(PrimaryPath.Request<Boolean> work) throws IOException {
        boolean _ = host.fabric.await(() -> !changing, Time.UNLIMITED);
        changing = true;
        try {
            boolean _ = work.run();
        } finally {
            changing = false;
            host.fabric.signal();
        }
    }

    void start(Nodes.Setup setup, NodeHost.PromotionListener listener) throws IOException {
        change(() -> {
            if (closed || replica != null) {
                throw new IOException("cannot start a replica of '%s': %s"
                        .formatted(name, closed ? "the volume has been detached" : "this host already runs one"));
            }
            SimulatedReplica started = new SimulatedReplica(this, setup);
            promotions = listener;
            replica = started;
            stopping = false;
            size = Math.max(size, started.stored.size);
            host.updateReplicas();
            started.start();
            failure = Optional.empty();
            return true;
        });
    }

    void stop() throws IOException {
        change(() -> {
            stopping = true;
            if (replica != null) {
                replica.stop();
            }
            return true;
        });
    }

    void replicaEnded(SimulatedReplica ended, Optional<String> reason) {
        addMembers(ended.node().memberList());
        replica = null;
        downSinceNanos = Time.nanos();
        failure = stopping ? failure : reason;
        host.updateReplicas();
    }

    /// Ends the replica at once, and disconnects the clients.
    void close() {
        closed = true;
        if (replica != null) {
            replica.end();
        }
        disconnect(_ -> true);
    }

    void disconnect(Predicate<VolumeConnection> selected) {
        connections.stream().filter(selected).toList().forEach(VolumeConnection::hangUp);
    }

    int clients() {
        PrimaryPath.Route _ = route();
        return connections.size();
    }

    /// Whether this host has clients, or, for a primary, any host that reaches it.
    boolean hasClients(boolean isPrimary) {
        if (isPrimary) {
            for (SimulatedNodes other : host.fabric.hosts()) {
                SimulatedVolume there = other.attachmentOf(this);
                if (there != null && !there.connections.isEmpty() && other.answers(host.name)) {
                    return true;
                }
            }
        }
        return !connections.isEmpty();
    }

    /// Returns the route to the primary; null if there is none now.
    PrimaryPath.@Nullable Route route() {
        PrimaryPath.Route found = route;
        if (found == null || !isUsable(found) || (replica != null && replica.path.route != null)) {
            found = findRoute();
        }
        route = found;
        if (found != null) {
            observe(found.replica);
        }
        return found;
    }

    /// Whether requests can take a route.
    boolean isUsable(PrimaryPath.Route candidate) {
        SimulatedReplica primary = candidate.replica;
        SimulatedReplica own = replica;
        return !closed
                && candidate.isOpen()
                && (primary.equals(own)
                        || (primary.host.answers(host.name)
                                && !primary.node().holdsWrites()
                                && (own == null
                                        || own.node().role() == Role.SECONDARY
                                        || own.node().state() == State.FAILED)));
    }

    private PrimaryPath.@Nullable Route findRoute() {
        if (replica != null && replica.path.route != null) {
            return replica.path.route;
        }
        for (SimulatedNodes other : host.fabric.hosts()) {
            SimulatedReplica candidate = other.replicaOf(this);
            if (candidate != null && (other.equals(host) || members.contains(other.name)) && other.answers(host.name)) {
                addMembers(candidate.node().memberList());
                PrimaryPath.Route offered = candidate.path.route;
                if (offered != null
                        && isUsable(offered)
                        && (history == null
                                || !history.descendsFrom(
                                        candidate.node().durableIdentity().orElseThrow()))) {
                    return offered;
                }
            }
        }
        return null;
    }

    /// Follows the primary's history, reverts and owner.
    private void observe(SimulatedReplica primary) {
        ReplicaState node = primary.node();
        size = primary.stored.size;
        long reverted = node.membership()
                .flatMap(Membership::snapshots)
                .map(Membership.Snapshots::revertedAt)
                .orElse(0L);
        if (reverted != revertedAt) {
            revertedAt = reverted;
            unflushed.clear();
            if (connections.stream().anyMatch(it -> it.usedDisk)) {
                disconnectAfterLoss();
            }
        }
        Identity next = node.durableIdentity().orElseThrow();
        WriteLoss loss = history == null ? WriteLoss.NONE : next.lossSince(history);
        history = next;
        suspect |= loss != WriteLoss.NONE;
        if (loss == WriteLoss.ANY) {
            disconnectAfterLoss();
        }
        Group own = group;
        if (own != null && own.term > 0) {
            own.revoked |= node.owner()
                    .filter(it -> !it.group().equals(own.id) && it.term() > own.term)
                    .isPresent();
        }
    }

    private void disconnectAfterLoss() {
        if (!connections.isEmpty()) {
            Simulator.current()
                    .log("%s on %s disconnects its clients after a loss of writes".formatted(name, host.name));
            lostWrites = supervised && !identity.readOnly();
            disconnect(_ -> true);
        }
    }

    /// Fails the present connections, because the primary lacks unflushed writes.
    void reportLoss() {
        Simulator.current().log("%s on %s has lost unflushed writes".formatted(name, host.name));
        lostWrites = supervised;
        connections.forEach(it -> it.lostWrites = true);
    }

    /// Returns the group for a connection's first write.
    Group join() {
        Group current = group;
        if (current == null || current.revoked) {
            current = new Group(host.fabric.nonce());
            group = current;
        }
        return current;
    }

    boolean isOwner() {
        PrimaryPath.Route _ = route();
        return group != null && group.term > 0 && !group.revoked;
    }

    @Override
    public Answer resolve(String requested) {
        PrimaryPath.Route _ = route();
        Optional<String> reservation = host.reservations.apply(name);
        boolean admitted = reservation.isPresent() && requested.equals(name + ClientServer.RESERVED);
        if (replica != null && replica.node().isReverting()) {
            return new Refused("the volume is being reverted to a snapshot; try again when that has finished");
        } else if (size == 0) {
            refused.set(true);
            return new Refused("the volume '%s' waits for the primary".formatted(name));
        } else if (reservation.isPresent() && !admitted) {
            return new Refused(reservation.get());
        } else if (identity.readOnly() && !admitted) {
            return new ReadOnlyExports().resolve(Exports.of(list().getFirst()), requested);
        }
        return admitted || requested.equals(name) ? new Found(list().getFirst()) : Refused.absent(requested);
    }

    @Override
    public List<Export> list() {
        Export current = export;
        if (size > 0 && (current == null || current.size() != size)) {
            Export fresh = new Export(name, new VolumeConnection(this, () -> {}));
            current = new Export(name, "", fresh.root(), false, 1, false, fresh.contexts(), statistics);
            export = current;
        }
        return current == null ? List.of() : List.of(current);
    }

    @Override
    public Attachment attach(Export resolved, Runnable hangUp) {
        VolumeConnection connection = new VolumeConnection(this, hangUp);
        connections.add(connection);
        return new Attachment(ReadOnlyExports.gate(resolved, connection), connection::close);
    }

    @Override
    public VolumeIdentity identity() {
        return identity;
    }

    @Override
    public List<Export> exports() {
        return list();
    }

    @Override
    public void setLayer(ClientLayer layer) {
        throw new UnsupportedOperationException("the simulation does not model encryption");
    }

    @Override
    public void setSupervised(boolean next) {
        PrimaryPath.Route _ = route();
        supervised = next;
        lostWrites &= next;
    }

    @Override
    public void requireGeneration(@Nullable Nonce generation) {
        requiredGeneration = generation;
    }

    @Override
    public FailureHold failureHold() {
        return failureHold;
    }

    @Override
    public boolean hasLostWrites() {
        PrimaryPath.Route _ = route();
        return lostWrites
                || (supervised
                        && requiredGeneration != null
                        && history != null
                        && history.mayLackWritesOf(requiredGeneration));
    }

    @Override
    public @Nullable Identity history() {
        PrimaryPath.Route _ = route();
        return history;
    }

    @Override
    public void disconnectOutdated() {
        PrimaryPath.Route _ = route();
        disconnect(it -> it.size() < size);
    }

    private Optional<PrimaryPath.Route> localRoute() {
        return Optional.ofNullable(replica).map(it -> it.path.route);
    }

    @Override
    public Optional<String> writerHost() {
        return localRoute().flatMap(it -> it.writerHost);
    }

    @Override
    public boolean pollForwardedWrites() {
        Optional<PrimaryPath.Route> written = localRoute().filter(it -> it.forwardedWrites);
        written.ifPresent(it -> it.forwardedWrites = false);
        return written.isPresent();
    }

    @Override
    public long pollForwardedReads() {
        long reads = localRoute().map(it -> it.forwardedReads).orElse(0L);
        localRoute().ifPresent(it -> it.forwardedReads = 0);
        return reads;
    }

    @Override
    public boolean pollRefusedClients() {
        return refused.getAndSet(false);
    }

    @Override
    public boolean isPrimary() {
        return localRoute().isPresent();
    }
}
