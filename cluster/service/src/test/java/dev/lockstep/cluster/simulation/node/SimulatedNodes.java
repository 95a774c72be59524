package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.simulation.SimulatedProcess;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.arbiter.EtcdClient;
import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.node.MemberNode;
import dev.lockstep.colo.node.NodeHost;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.nbd.Exports;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.qmp.VolumeSelector;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.NavigableMap;
import java.util.Optional;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Function;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The volumes of one host's process, in place of a [NodeHost]. Throttling and vhost-user have no effect.
final class SimulatedNodes implements Nodes {
    private static final Duration TICK = Duration.ofNanos(Timing.TICK_NANOS);
    private static final Duration STOP_TIMEOUT = Duration.ofSeconds(30);

    final NodeFabric fabric;
    final HostConfig config;
    final String name;
    final HostArbiter arbiter;
    Function<String, Optional<String>> reservations = _ -> Optional.empty();

    private final Simulator simulator = Simulator.current();
    private final SimulatedProcess process = simulator.running();
    private final QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), Time::now);
    private final NavigableMap<String, SimulatedVolume> volumes = new TreeMap<>();
    private NodeHost.PromotionListener promotions = NodeHost.PromotionListener.NONE;
    private Exports forClients = Exports.of();
    private Exports forPeers = Exports.of();

    /// The running replicas, in the order of their names. It is replaced, not changed.
    private List<SimulatedReplica> replicas = List.of();

    /// Limits only the copies between drives.
    long rebuildRate;

    private boolean closed;
    private boolean ended;

    SimulatedNodes(NodeFabric fabric, HostConfig config, EtcdClient etcd) {
        this.fabric = fabric;
        this.config = config;
        name = config.name();
        arbiter = new HostArbiter(this, etcd);
        process.onKill(this::crash);
        start("arbiter", arbiter::run);
        simulator.after(TICK, this::tick);
    }

    private void tick() {
        if (!ended) {
            simulator.after(TICK, this::tick);
            if (process.isRunning()) {
                replicas.forEach(SimulatedReplica::tick);
            }
        }
    }

    boolean isAlive() {
        return !ended;
    }

    /// Whether a request from a machine would be answered now.
    boolean answers(String machine) {
        return !ended && process.isRunning() && fabric.connects(machine, name);
    }

    /// Whether a volume of this host has a member on another one.
    boolean needs(String member) {
        return volumes.values().stream().anyMatch(it -> it.hasMember(member));
    }

    /// Starts a thread of the process, unless the nodes have ended.
    void start(String thread, Task.Action work) {
        if (!ended) {
            process.start(thread, work);
        }
    }

    /// Runs an action that does not block, as soon as the process runs.
    void soon(Runnable action) {
        simulator.after(Duration.ZERO, () -> {
            if (process.isRunning()) {
                action.run();
            } else {
                start("resumed", action::run);
            }
        });
    }

    List<SimulatedReplica> replicas() {
        return replicas;
    }

    void updateReplicas() {
        replicas = volumes.values().stream()
                .flatMap(it -> Stream.ofNullable(it.replica))
                .toList();
    }

    /// Returns this host's attachment of another host's volume; null if it has none.
    @Nullable
    SimulatedVolume attachmentOf(SimulatedVolume other) {
        SimulatedVolume own = volumes.get(other.name);
        return own != null && own.identity().id().equals(other.identity().id()) ? own : null;
    }

    @Nullable
    SimulatedReplica replicaOf(SimulatedVolume other) {
        SimulatedVolume own = attachmentOf(other);
        return own == null ? null : own.replica;
    }

    /// Returns the exports that a name belongs to, on the client socket or on the `listen` address.
    Exports exports(String export, boolean forClient) {
        SimulatedVolume volume = volumes.get(export.split("/", -1)[0]);
        return !forClient ? forPeers : volume == null ? forClients : volume;
    }

    @Override
    public void startReplica(Setup replica) throws IOException {
        SimulatedVolume volume = entry(replica.volume(), VolumeIdentity.NONE);
        volume.addMembers(replica.members());
        fabric.awaitDrive(replica);
        volume.start(replica, promotions);
    }

    @Override
    public QmpServer monitor() {
        return monitor;
    }

    @Override
    public void attach(String volume, VolumeIdentity identity, List<Member> members) {
        SimulatedVolume served = entry(volume, identity);
        if (!served.identity().id().equals(identity.id())) {
            throw new IllegalStateException("cannot serve '%s': another volume still has that name".formatted(volume));
        }
        served.setAddresses(members);
    }

    private SimulatedVolume entry(String volume, VolumeIdentity identity) {
        return volumes.computeIfAbsent(volume, _ -> {
            if (closed) {
                throw new IllegalStateException("cannot serve '%s': the host has stopped".formatted(volume));
            }
            return new SimulatedVolume(this, volume, identity);
        });
    }

    private Optional<SimulatedVolume> find(String volume) {
        VolumeSelector wanted = VolumeSelector.parse(volume);
        return Optional.ofNullable(volumes.get(wanted.name()))
                .filter(it -> wanted.id().isEmpty()
                        || wanted.id().equals(it.identity().id()));
    }

    @Override
    public void onPromotion(NodeHost.PromotionListener listener) {
        promotions = listener;
    }

    @Override
    public void stopReplica(String volume) throws IOException {
        SimulatedVolume entry = volumes.get(volume);
        if (entry != null) {
            entry.stop();
        }
    }

    @Override
    public ReplicaCopy copyReplica(String volume, CopySetup setup) throws IOException {
        return new SimulatedCopy(requireReplica(volume), setup);
    }

    @Override
    public void awaitRestart(String volume, String member) throws IOException, InterruptedException {
        requireReplica(volume).commands.order(new Order.AwaitRestart(member));
    }

    private SimulatedReplica requireReplica(String volume) throws QmpException {
        return find(volume)
                .map(it -> it.replica)
                .orElseThrow(() -> new QmpException("%s runs no replica of '%s'".formatted(name, volume)));
    }

    @Override
    public void detach(String volume) throws IOException {
        SimulatedVolume entry = volumes.get(volume);
        if (entry != null) {
            try {
                entry.stop();
            } finally {
                entry.close();
                volumes.remove(volume, entry);
            }
        }
    }

    @Override
    public SortedSet<String> volumes() {
        return new TreeSet<>(volumes.keySet());
    }

    @Override
    public Optional<MemberNode> replica(String volume) {
        return find(volume).map(it -> it.replica).map(it -> it.commands);
    }

    @Override
    public void trustArbiter(String volume) {
        find(volume).map(it -> it.replica).ifPresent(it -> it.peers.comparison.override());
    }

    @Override
    public Optional<String> failure(String volume) {
        return find(volume).flatMap(it -> it.failure);
    }

    @Override
    public int clients(String volume) {
        return find(volume).map(SimulatedVolume::clients).orElse(0);
    }

    @Override
    public Optional<ServedVolume> served(String volume) {
        return find(volume).map(ServedVolume.class::cast);
    }

    @Override
    public boolean isWriter(String volume) {
        return find(volume).filter(SimulatedVolume::isOwner).isPresent();
    }

    @Override
    public boolean awaitServing(String volume, Duration timeout) throws InterruptedException {
        Optional<SimulatedVolume> entry = find(volume);
        return entry.isPresent() && fabric.awaitInterruptibly(() -> entry.get().route() != null, timeout);
    }

    @Override
    public boolean serves(String volume, long minBytes) {
        return find(volume)
                .filter(it -> it.route() != null && it.size >= minBytes)
                .isPresent();
    }

    @Override
    public void serveOthers(Exports clients, Exports peers) {
        forClients = clients;
        forPeers = peers;
    }

    @Override
    public void setReservations(Function<String, Optional<String>> reasons) {
        reservations = reasons;
    }

    @Override
    public void serveVhostUser(String volume, String serial, Path socket) throws IOException {
        if (find(volume).isEmpty()) {
            throw new QmpException("the host %s has no volume '%s'".formatted(name, volume));
        }
    }

    @Override
    public void limit(String volume, Limits limits) {}

    @Override
    public void limitRebuilds(long bytesPerSecond) {
        rebuildRate = bytesPerSecond;
    }

    @Override
    public void crash() {
        closed = true;
        ended = true;
        volumes.values().forEach(SimulatedVolume::close);
        volumes.clear();
        fabric.signal();
    }

    @Override
    public void detachAll() throws IOException {
        closed = true;
        Task<List<Boolean>> stops = Task.start(
                "stop",
                () -> Task.map(volumes(), volume -> {
                    detach(volume);
                    return true;
                }));
        try {
            List<Boolean> _ = stops.await(STOP_TIMEOUT, "the replicas did not stop in time");
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("interrupted while stopping", e);
        }
    }

    @Override
    public void close() throws IOException {
        try {
            detachAll();
        } finally {
            crash();
        }
    }
}
