package dev.lockstep.colo.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Closer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.actor.Actor;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.secondary.TargetExports;
import dev.lockstep.colo.volume.ActorAuthority;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.colo.volume.Forwarder;
import dev.lockstep.colo.volume.HostVolume;
import dev.lockstep.colo.volume.PrimaryVolume;
import dev.lockstep.colo.volume.Renumbering;
import dev.lockstep.colo.volume.SharedServer;
import dev.lockstep.colo.volume.VhostUserSocket;
import dev.lockstep.colo.volume.Volume;
import dev.lockstep.colo.volume.VolumeDisk;
import dev.lockstep.colo.volume.VolumeProtocol;
import dev.lockstep.control.Daemon;
import dev.lockstep.export.WriteBuffering;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.MarkedBytes;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.qmp.QmpServer;
import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The exports of a node on its two NBD servers: `--export` for its clients, and `--listen` for its peer and for hosts
/// that forward requests.
///
/// In `sync` and `checkpoint` mode, the clients of a node that chooses its role use a [Volume], and keep
/// their connections through role changes. All other clients use the graph's edge directly.
final class NodeExports implements HostVolume.Replica {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final NodeOptions options;
    private final boolean hosted;
    private final QmpServer monitor;
    private final Daemon daemon;
    private final PairNodes nodes;
    private final Supplier<Actor> actor;
    private final TargetExports target;
    private final ClientServer clients;
    private final @Nullable SharedServer peers;
    private final @Nullable HostVolume shared;
    private final @Nullable Volume volume;
    private final @Nullable Forwarder forwarder;
    private final VolumeProtocol protocol;

    /// Guards the entries of the monitor's export table.
    private final ReentrantLock listing = new ReentrantLock();

    /// The disks of the current path.
    private volatile List<VolumeDisk> disks = List.of();

    private volatile @Nullable Gate edge;
    private volatile @Nullable PrimaryVolume primary;

    /// The volume that this node has served last, if it has stopped serving one.
    private volatile @Nullable PrimaryVolume retired;

    private volatile boolean hasPath;

    /// Whether another node may be using the host's volume and listeners, so that this one must leave them alone.
    private volatile boolean abandoned;

    /// @param hosting null if the node has listeners of its own
    NodeExports(
            NodeOptions options,
            NodeHost.@Nullable Hosting hosting,
            ColoMonitor monitor,
            PairNodes nodes,
            Supplier<Actor> actor) {
        this.options = options;
        this.monitor = monitor.server();
        this.daemon = monitor.daemon();
        this.nodes = nodes;
        this.actor = actor;
        target = new TargetExports(options.name);
        protocol = new VolumeProtocol(
                options.keyTag.appendTo(options.name),
                () -> primary,
                () -> actor.get().node().membership());
        hosted = hosting != null;
        if (hosting != null) {
            shared = hosting.volume();
            clients = shared.clients();
            peers = hosting.peers();
        } else {
            SharedServer server = SharedServer.forOneVolume(options.export, options.tls);
            shared = options.settings.negotiates() && options.settings.mode().mode() != Mode.COLO
                    ? new HostVolume(
                            options.name,
                            VolumeIdentity.NONE,
                            options.settings.members().self().orElse(""),
                            server,
                            options.tls,
                            options.clientTimeoutNanos)
                    : null;
            clients = shared == null ? new ClientServer(server, options.name, this::refusal) : shared.clients();
            peers = options.listen == null ? null : SharedServer.forOneVolume(options.listen, options.tls);
        }
        volume = shared == null ? null : shared.volume();
        forwarder = shared == null ? null : shared.forwarder();
        if (shared != null) {
            monitor.register(protocol.commands());
            Optional.ofNullable(options.key).ifPresent(shared::encrypt);
        }
        if (peers != null) {
            peers.add(options.name, new Listened());
        }
    }

    /// The exports of `--listen`.
    private final class Listened implements Exports {
        @Override
        public Answer resolve(String name) {
            PrimaryVolume serving = primary;
            Export forwarded = serving == null ? null : serving.export(name);
            return forwarded == null ? target.resolve(name) : new Found(forwarded);
        }

        @Override
        public boolean isReplica(Export export) {
            return target.isReplica(export);
        }

        @Override
        public List<Export> list() {
            return List.of();
        }
    }

    VolumeIdentity identity() {
        return shared == null ? VolumeIdentity.NONE : shared.identity();
    }

    TargetExports target() {
        return target;
    }

    NbdServer targetServer() {
        return Objects.requireNonNull(peers).server();
    }

    /// Accepts replicated and forwarded requests, and returns the address that a primary replicates to.
    NbdUri listenForPeers() throws IOException {
        Address _ = Objects.requireNonNull(peers).listen();
        return peers.uri(options.name);
    }

    ClientServer clients() {
        return clients;
    }

    /// Returns the volume; null if the clients use the graph directly.
    @Nullable
    Volume volume() {
        return volume;
    }

    /// Returns the members whose addresses take precedence over the membership record.
    List<Member> addresses() {
        return forwarder == null ? List.of() : forwarder.addresses();
    }

    /// Accepts clients, and begins to look for the primary.
    void listen(Closer resources) throws IOException {
        if (shared != null) {
            if (!hosted) {
                new Renumbering(actor.get(), shared.forwarder(), options.members()).start(resources);
            }
            shared.setReplica(this);
            shared.forwarder().addCandidates(options.peer == null ? List.of() : List.of(options.peer));
            shared.forwarder().addMembers(options.members());
        }
        clients.listen();
    }

    /// Also exports a disk of the volume as a vhost-user-blk device.
    void serve(VhostUserSocket socket) throws IOException {
        if (shared == null) {
            throw new IOException("--vhost-user-blk needs sync or checkpoint mode; in colo mode, use --export");
        }
        socket.serve(shared);
    }

    @Override
    public boolean survivesKill() {
        return nodes.parts().stream().allMatch(part -> WriteBuffering.survivesKill(daemon.graph(), part.edge()));
    }

    /// Offers the disks of a new path.
    ///
    /// @param outOfSync what the clients of a fixed primary see as `x-lockstep:replication`
    void serve(Gate served, MarkedBytes outOfSync) throws BlockException {
        List<VolumeDisk> windows = new ArrayList<>();
        List<Export> direct = new ArrayList<>();
        for (PairNodes.Part part : nodes.parts()) {
            String name = part.disk().name();
            Gate window = name.isEmpty()
                    ? served
                    : new Gate(
                            RawDevice.window(served, part.offset(), part.edge().size()));
            VolumeDisk disk = new VolumeDisk(name.isEmpty() ? options.name : name, window);
            windows.add(disk);
            Export export = new Export(disk.name(), window);
            direct.add(
                    options.listen == null
                            ? export.withContext(MetaContext.replication(MarkedBytes.after(part.offset(), outOfSync)))
                            : export);
        }
        disks = List.copyOf(windows);
        edge = served;
        if (shared == null) {
            clients.offer(direct);
        } else {

            // The disk of a replica that joins a volume in use may be smaller than the primary's.
            if (shared.forwarder().primary().isEmpty() && !abandoned) {
                offerDisks(shared.volume());
            }
        }
        list(served);
        hasPath = true;
    }

    private void offerDisks(Volume served) {
        served.offer(disks.stream().map(VolumeDisk::describe).toList());
    }

    @Override
    public void exportsChanged() {
        list(edge);
    }

    @Override
    public long clientTimeoutNanos() {
        return options.clientTimeoutNanos;
    }

    @Override
    public boolean takesPrimaryRole() {
        return options.primaryFollowsWriter;
    }

    /// Shows the clients' exports in the monitor's queries.
    private void list(@Nullable Gate served) {
        listing.lock();
        try {
            for (Export export : clients.list()) {
                daemon.unlist(export.name());
                if (served != null) {
                    daemon.list(export.name(), served, export);
                }
            }
        } finally {
            listing.unlock();
        }
    }

    /// Stops using the data path, which is about to be replaced. Only the actor's thread calls this.
    void retire() {
        hasPath = false;
        edge = null;
        list(null);
        update(actor.get().node());
    }

    /// Routes the volume for a state. Only the actor's thread calls this.
    void update(ReplicaState node) {
        if (volume == null || forwarder == null) {
            return;
        }
        PrimaryVolume current = primary;
        forwarder.setEnabled(node.role() == Role.SECONDARY || (node.hasMembers() && node.state() == State.FAILED));
        node.name().ifPresent(volume::setHost);
        node.membership().ifPresent(record -> forwarder.follow(record.version(), record.members()));
        boolean isPrimary = hasPath && node.role() == Role.PRIMARY && node.state() != State.FAILED;
        if (!isPrimary || node.isReverting()) {
            endRoute(volume);
        } else if (node.durableIdentity().isPresent() && (current != null || isServing(node))) {
            if (current == null) {
                current = new PrimaryVolume(options.name, disks, new ActorAuthority(actor.get()), targetServer());
                primary = current;
                offerDisks(volume);
            }
            volume.noteRevert(current.revertedAt());
            volume.useRoute(current, node.durableIdentity().get(), node.owner(), System.nanoTime());
            current.update();
            protocol.stateChanged();
            monitor.markChanged();
        }
    }

    private void endRoute(Volume routed) {
        PrimaryVolume current = primary;
        if (current != null) {
            primary = null;
            retired = current;
            monitor.markChanged();
            current.close();
            routed.endRoute(current);
        }
    }

    private static boolean isServing(ReplicaState node) {
        return node.isLossRecorded()
                && node.state() != State.WAITING
                && (node.isIdle() || node.state() != State.DEGRADED);
    }

    /// Returns when no host outside the membership record's writers can write or has a write in flight.
    void awaitFenced() throws InterruptedException {
        PrimaryVolume current = primary;
        if (current != null) {
            current.awaitFenced();
        }
    }

    /// Returns the edge of a primary that has stopped serving its clients, when their last write has completed.
    Gate awaitUnused() throws BlockException, InterruptedException {
        Gate current = edge;
        PrimaryVolume last = retired;
        if (last != null) {
            last.awaitFenced();
        }
        if (current == null) {
            throw new BlockException(BlockException.Kind.GONE, "the node is changing its role or its disk's size");
        }
        return current;
    }

    boolean hasClients() {
        return clients.count() > 0 || protocol.hasRemoteClients();
    }

    /// Whether a request has entered the edge that the clients use, and has not completed.
    boolean hasRequests() {
        Gate current = edge;
        return current != null && current.inFlight() > 0;
    }

    void disconnectClients(String reason) {
        if (clients.count() > 0) {
            LOG.warn("disconnecting the clients of {}: {}", options.export, reason);
            clients.disconnectAll();
        }
    }

    @Override
    public Optional<String> refusal() {
        ReplicaState node = actor.get().node();
        if (node.isReverting()) {
            return Optional.of("the volume is being reverted to a snapshot; try again when that has finished");
        }
        if (forwarder != null) {
            return node.role() == Role.SECONDARY && forwarder.isUnsupported()
                    ? Optional.of(
                            "this node is the secondary, and its peer does not accept forwarded requests; connect to the primary")
                    : Optional.empty();
        }
        return hasPath
                ? node.clientRefusal()
                : Optional.of("this node is changing its role or its disk's size; try again");
    }

    @Override
    public @Nullable String waitingFor() {
        ReplicaState node = actor.get().node();
        if (node.role() == Role.SECONDARY) {
            String route = forwarder == null ? null : forwarder.waitingFor();
            return route == null ? null : node.holdReason().orElse(route);
        }
        if (node.holdReason().isPresent()) {
            return node.holdReason().get();
        }
        if (node.isReverting()) {
            return "the revert to a snapshot";
        }
        if (node.holdsWrites()) {
            return node.settings().arbitrated() && node.onPeerLoss() == OnPeerLoss.CONTINUE
                    ? "the peer or the arbiter"
                    : "the peer";
        }
        return node.state() == State.WAITING ? "the secondary to join" : null;
    }

    /// Disconnects all clients. Those of a [NodeHost] stay, and their requests are forwarded from now on.
    ///
    /// @param failRequests fails the requests that wait in the data path. Their clients are gone by then,
    ///     so they see a lost connection and no I/O error
    void closeClients(Runnable failRequests) {
        if (abandoned) {
            return;
        }
        if (peers != null) {
            peers.hangUp(options.name);
        }
        if (shared == null) {
            clients.close(failRequests);
        } else if (!hosted) {
            shared.close(failRequests);
        } else {
            endRoute(shared.volume());
            shared.forward();
            failRequests.run();
        }
    }

    /// Runs [#closeClients] for a node whose stop hangs, and may continue at any time.
    void abandon(Runnable failRequests) {
        closeClients(failRequests);
        abandoned = true;
        if (peers != null) {
            peers.abandon(options.name);
        }
    }

    /// Adds [HostVolume#flushForwardedBefore] to a node's stop, unless the clients outlive the node.
    Closeable withLastFlush(Closeable stop) {
        HostVolume own = hosted ? null : shared;
        return own == null ? stop : () -> own.flushForwardedBefore(stop);
    }

    void closeTarget() {
        if (peers != null && !abandoned) {
            peers.remove(options.name);
        }
    }
}
