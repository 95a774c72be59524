package dev.lockstep.colo.node;

import dev.lockstep.block.Shutdown;
import dev.lockstep.block.filter.throttle.Limits;
import dev.lockstep.block.filter.throttle.ThrottleGroup;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.colo.disk.ReplicaCopy;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Order;
import dev.lockstep.colo.machine.RoleChange;
import dev.lockstep.colo.primary.BackfillRate;
import dev.lockstep.colo.protocol.ArbiterComparison;
import dev.lockstep.colo.volume.HostVolume;
import dev.lockstep.colo.volume.ServedVolume;
import dev.lockstep.colo.volume.SharedServer;
import dev.lockstep.control.command.Command;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.MutualTls;
import dev.lockstep.qmp.BuildVersion;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.qmp.VolumeSelector;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.BiFunction;
import java.util.function.Function;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Runs any number of volumes in one process, behind one client socket, one replication listener and one monitor.
///
/// Each volume is an export of its name. It either has a replica on this host or is only attached, and its clients keep
/// their connections when that changes. A client of the monitor selects a volume when it connects. All methods may be
/// called from any thread. Operations on different volumes do not wait for each other.
public final class NodeHost implements Nodes {
    /// The configuration of a host.
    ///
    /// @param name the host's name as a member of its volumes
    /// @param export the address for clients
    /// @param listen the address for replicated and forwarded requests, as other hosts use it
    /// @param monitor the address of the monitor, as other hosts use it
    /// @param insecure whether addresses that other hosts can reach are allowed without TLS
    public record Options(
            String name,
            Address export,
            Address listen,
            Address monitor,
            PairTls tls,
            boolean insecure,
            ArbiterOptions arbiter) {
        public Options {
            MutualTls.checkPrivate("--export", export, insecure || tls.isOn());
            MutualTls.checkPrivate("--listen", listen, insecure || tls.isOn());
            MutualTls.checkPrivate("--monitor", monitor, insecure || tls.isOn());
        }
    }

    /// What a replica uses instead of listeners of its own.
    ///
    /// @param downNanos for how long the host has served the volume without running its replica
    record Hosting(
            HostVolume volume,
            SharedServer peers,
            ThrottleGroup rebuilds,
            BackfillRate backfill,
            PromotionListener promotions,
            long downNanos) {}

    /// Receives the promotions of a host's replicas, on the replica's thread. It must not block.
    public interface PromotionListener {
        PromotionListener NONE = (_, _, _) -> {};

        /// Reports that the replica of a volume has become the primary.
        ///
        /// @param predecessor the member that was the primary; empty if there was no other
        void promoted(String volume, Optional<String> predecessor, RoleChange cause);
    }

    private final Options options;
    private final SharedServer clients;
    private final SharedServer peers;
    private final ThrottleGroup rebuilds = new ThrottleGroup(Limits.NONE);
    private final BackfillRate backfill = new BackfillRate();
    private final QmpServer monitor = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
    private final Map<String, HostedVolume> volumes = new ConcurrentHashMap<>();
    private volatile Address listenAddress;
    private volatile Address monitorAddress;
    private volatile PromotionListener promotions = PromotionListener.NONE;
    private volatile boolean closed;

    private NodeHost(Options options) {
        this.options = options;
        listenAddress = options.listen();
        monitorAddress = options.monitor();
        clients = SharedServer.forHostClients(options.export(), options.tls());
        peers = SharedServer.forHost(options.listen(), options.tls());
        monitor.offerVolumes(volume -> require(volume).monitor());
        Command.query("query-volumes", "Returns `colo-status` of each volume on this host.", _ -> statuses())
                .register(monitor);
    }

    /// Starts a host without volumes. It does not contact the arbiter.
    ///
    /// @throws IOException if an address cannot be bound, or the TLS credentials cannot be read
    public static NodeHost start(Options options) throws IOException {
        options.tls().check();
        NodeHost host = new NodeHost(options);
        try {
            host.listen();
            return host;
        } catch (IOException | RuntimeException e) {
            host.closeListeners();
            throw e;
        }
    }

    private void listen() throws IOException {
        Address _ = clients.listen();
        listenAddress = peers.listen();
        monitorAddress = monitor.listen(options.monitor(), options.tls().server(options.monitor()));
    }

    /// Returns this host as a member, with the ports that were chosen.
    public Member member() {
        return new Member(options.name(), listenAddress.toString(), monitorAddress.toString());
    }

    @Override
    public QmpServer monitor() {
        return monitor;
    }

    /// Serves a volume, by forwarding unless this host has a replica. It is idempotent and does not block.
    ///
    /// @param members where to look for the primary, until a member reports a newer membership
    /// @throws IllegalArgumentException if the name is invalid
    /// @throws IllegalStateException if the host has been closed
    public void attach(String volume, List<Member> members) {
        entry(volume, VolumeIdentity.NONE).volume().forwarder().addMembers(members);
    }

    @Override
    public void attach(String volume, VolumeIdentity identity, List<Member> members) {
        HostVolume served = entry(volume, identity).volume();
        if (!served.identity().id().equals(identity.id())) {
            throw new IllegalStateException("cannot serve '%s': another volume still has that name".formatted(volume));
        }
        served.forwarder().setAddresses(members);
    }

    /// Returns the volume with a name. It is created with this identity if there is none.
    private HostedVolume entry(String volume, VolumeIdentity identity) {
        NodeOptionRules.checkVolumeName(volume);
        return volumes.computeIfAbsent(volume, _ -> {
            if (closed) {
                throw new IllegalStateException("cannot serve '%s': the host has stopped".formatted(volume));
            }
            long timeout = NodeOptions.CLIENT_TIMEOUT_DEFAULT.toNanos();
            return new HostedVolume(
                    volume, new HostVolume(volume, identity, options.name(), clients, options.tls(), timeout));
        });
    }

    private HostedVolume require(String volume) throws QmpException {
        return find(volume)
                .orElseThrow(
                        () -> new QmpException("the host %s has no volume '%s'".formatted(options.name(), volume)));
    }

    /// Begins the options of a replica on this host, with the host's addresses, credentials and arbiter.
    public NodeOptions.Builder replicaOptions(String volume, Disks disks, List<Member> members) {
        return NodeOptions.builder(volume, disks)
                .hosted()
                .mode(Mode.SYNC)
                .members(options.name(), members)
                .export(options.export())
                .listen(listenAddress)
                .monitor(monitorAddress)
                .tls(options.tls())
                .insecure(options.insecure())
                .arbiter(options.arbiter());
    }

    @Override
    public void startReplica(Setup replica) throws IOException, InterruptedException {
        ReplicaNode _ = startReplica(
                replicaOptions(replica.volume(), Disks.lone(replica.image(), replica.format()), replica.members())
                        .state(replica.state())
                        .imageLayer(replica.layer())
                        .snapshotSpace(replica.snapshotSpace())
                        .diskFilter(replica.decorator())
                        .heartbeatTimeout(replica.heartbeatTimeout())
                        .build());
    }

    /// Starts a replica, and attaches its volume if necessary. The host closes the node.
    ///
    /// @param replica options that began with [#replicaOptions]
    /// @throws IOException if it cannot start, or the host already runs a replica of the volume
    public ReplicaNode startReplica(NodeOptions replica) throws IOException, InterruptedException {
        if (!monitorAddress.equals(replica.monitor) || replica.members().isEmpty() || replica.disks.areNamed()) {
            throw new IllegalArgumentException(
                    "cannot start a replica of '%s': it needs the options of this host, and one disk without a name"
                            .formatted(replica.name));
        }
        attach(replica.name, replica.members());
        HostedVolume entry = entry(replica.name, VolumeIdentity.NONE);
        return entry.start(
                replica, downNanos -> new Hosting(entry.volume(), peers, rebuilds, backfill, promotions, downNanos));
    }

    @Override
    public void onPromotion(PromotionListener listener) {
        promotions = listener;
    }

    @Override
    public void stopReplica(String volume) throws IOException {
        HostedVolume entry = volumes.get(volume);
        if (entry != null) {
            entry.stop(ReplicaNode::closeUnbounded);
        }
    }

    @Override
    public ReplicaCopy copyReplica(String volume, CopySetup setup) throws IOException {
        return new ReplicaMirror(requireNode(volume), setup, this::awaitRebuildLimit).start();
    }

    @Override
    public void awaitRestart(String volume, String member) throws IOException, InterruptedException {
        requireNode(volume).actor().order(new Order.AwaitRestart(member));
    }

    private NodeExecutor requireNode(String volume) throws QmpException {
        return node(volume)
                .map(it -> it.executor)
                .orElseThrow(() -> new QmpException("%s runs no replica of '%s'".formatted(options.name(), volume)));
    }

    @Override
    public void abandonReplica(String volume) {
        find(volume).ifPresent(HostedVolume::abandon);
    }

    @Override
    public void detach(String volume) throws IOException {
        detach(volume, ReplicaNode::closeUnbounded);
    }

    private void detach(String volume, HostedVolume.Ending ending) throws IOException {
        HostedVolume entry = volumes.get(volume);
        if (entry != null) {
            try {
                entry.close(ending);
            } finally {
                volumes.remove(volume, entry);
            }
        }
    }

    @Override
    public SortedSet<String> volumes() {
        return new TreeSet<>(volumes.keySet());
    }

    private Optional<HostedVolume> find(String volume) {
        VolumeSelector wanted = VolumeSelector.parse(volume);
        return Optional.ofNullable(volumes.get(wanted.name()))
                .filter(it -> wanted.id().isEmpty()
                        || wanted.id().equals(it.volume().identity().id()));
    }

    @Override
    public Optional<MemberNode> replica(String volume) {
        return node(volume).map(MemberNode.class::cast);
    }

    /// Returns the node of a volume's replica on this host.
    public Optional<ReplicaNode> node(String volume) {
        return find(volume).flatMap(HostedVolume::replica);
    }

    @Override
    public void trustArbiter(String volume) {
        node(volume).flatMap(ReplicaNode::arbiterComparison).ifPresent(ArbiterComparison::override);
    }

    @Override
    public Optional<String> failure(String volume) {
        return find(volume).flatMap(HostedVolume::failure);
    }

    @Override
    public int clients(String volume) {
        return find(volume).map(entry -> entry.volume().clients().count()).orElse(0);
    }

    @Override
    public Optional<ServedVolume> served(String volume) {
        return find(volume).map(HostedVolume::volume);
    }

    @Override
    public boolean isWriter(String volume) {
        return find(volume).filter(entry -> entry.volume().volume().isOwner()).isPresent();
    }

    @Override
    public boolean awaitServing(String volume, Duration timeout) throws InterruptedException {
        Optional<HostedVolume> entry = find(volume);
        return entry.isPresent() && entry.get().volume().awaitServing(timeout);
    }

    @Override
    public boolean serves(String volume, long minBytes) {
        return find(volume).filter(entry -> entry.volume().serves(minBytes)).isPresent();
    }

    @Override
    public void serveOthers(Exports forClients, Exports forPeers) {
        clients.setOthers(forClients);
        peers.setOthers(forPeers);
    }

    @Override
    public void setReservations(Function<String, Optional<String>> reasons) {
        clients.setReservations(reasons);
    }

    /// Returns the URI at which the clients of this host find a volume.
    public NbdUri export(String volume) {
        return clients.uri(volume);
    }

    @Override
    public void serveVhostUser(String volume, String serial, Path socket) throws IOException {
        require(volume).volume().serveVhostUser(volume, serial, socket);
    }

    @Override
    public void limit(String volume, Limits limits) {
        find(volume).ifPresent(entry -> entry.volume().volume().limit(limits));
    }

    @Override
    public void limitRebuilds(long bytesPerSecond) {
        Limits next = Limits.ofTotals(0, bytesPerSecond);
        if (!next.equals(rebuilds.limits())) {
            rebuilds.limit(next);
        }
    }

    @Override
    public void limitBackfill(long bytesPerSecond) {
        backfill.set(bytesPerSecond);
    }

    @Override
    public void awaitRebuildLimit(long bytes) {
        rebuilds.join().await(false, bytes);
    }

    /// Runs a command of a volume's monitor.
    public JsonNode execute(String volume, String command, ObjectNode arguments)
            throws IOException, InterruptedException {
        return require(volume).monitor().execute(command, arguments);
    }

    private JsonNode statuses() throws IOException, InterruptedException {
        ArrayNode all = Json.array();
        for (HostedVolume entry : new TreeMap<>(volumes).values()) {
            all.add(entry.monitor().execute("colo-status", Json.object()));
        }
        return all;
    }

    @Override
    public void crash() {
        hangUp();
        try {
            end(beginStop((name, _) -> () -> detach(name, ReplicaNode::crash)));
        } catch (IOException _) {
            // A killed process reports nothing either.
        }
    }

    @Override
    public void close() throws IOException {
        end(beginStop(this::cleanStop));
    }

    @Override
    public void detachAll() throws IOException {
        beginStop(this::cleanStop).await(Shutdown.TIMEOUT, Map::of, () -> false);
    }

    private Closeable cleanStop(String name, HostedVolume entry) {
        return () -> entry.volume().flushForwardedBefore(() -> detach(name));
    }

    private Shutdown beginStop(BiFunction<String, HostedVolume, Closeable> stop) {
        closed = true;
        Map<String, Closeable> stops = new TreeMap<>();
        volumes.forEach((name, entry) -> stops.put(name, stop.apply(name, entry)));
        return new Shutdown(stops, Thread.ofVirtual().factory());
    }

    private void end(Shutdown stop) throws IOException {
        try {
            stop.await(Shutdown.TIMEOUT, Map::of, () -> false);
        } finally {
            if (stop.isComplete()) {
                closeListeners();
            } else {
                hangUp();
            }
        }
    }

    /// Ends all connections without waiting for their requests.
    private void hangUp() {
        monitor.close();
        peers.hangUp();
        clients.hangUp();
    }

    /// A request to an abandoned replica may never return from the kernel.
    private void closeListeners() throws IOException {
        hangUp();
        Closeable servers = () -> {
            clients.close();
            peers.close();
        };
        new Shutdown(Map.of("the NBD servers", servers), Thread.ofVirtual().factory())
                .await(Shutdown.TIMEOUT, Map::of, () -> false);
    }
}
