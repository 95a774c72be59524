package dev.lockstep.colo.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.clientlib.Answer;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.colo.Actor;
import dev.lockstep.colo.ColoMonitor;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.OnPeerLoss;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.colo.secondary.TargetExports;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.colo.volume.Forwarder;
import dev.lockstep.colo.volume.PrimaryVolume;
import dev.lockstep.colo.volume.VhostUserSocket;
import dev.lockstep.colo.volume.Volume;
import dev.lockstep.colo.volume.VolumeDisk;
import dev.lockstep.colo.volume.VolumeProtocol;
import dev.lockstep.control.Daemon;
import dev.lockstep.export.WriteBuffering;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.MarkedBytes;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The two NBD servers of a node: `--export` for its clients, and `--listen` for its peer and for hosts
/// that forward requests.
///
/// In `sync` and `checkpoint` mode, the clients of a node that chooses its role use a [Volume], and keep
/// their connections through role changes. All other clients use the graph's edge directly.
final class NodeExports {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final NodeOptions options;
    private final Daemon daemon;
    private final PairNodes nodes;
    private final Supplier<Actor> actor;
    private final TargetExports target;
    private final ClientServer clients;
    private final @Nullable NbdServer targetServer;
    private final @Nullable Volume volume;
    private final @Nullable Forwarder forwarder;
    private final VolumeProtocol protocol;

    /// The disks of the current path.
    private volatile List<VolumeDisk> disks = List.of();

    private volatile @Nullable Gate edge;
    private volatile @Nullable PrimaryVolume primary;
    private volatile boolean hasPath;

    NodeExports(NodeOptions options, ColoMonitor monitor, PairNodes nodes, Supplier<Actor> actor) {
        this.options = options;
        this.daemon = monitor.daemon();
        this.nodes = nodes;
        this.actor = actor;
        target = new TargetExports(options.name);
        clients = new ClientServer(options.export, options.tls, this::refusal);
        protocol = new VolumeProtocol(options.name, () -> primary);
        if (options.settings.negotiates() && options.settings.mode().mode() != Mode.COLO) {
            volume = new Volume(clients, options.clientTimeoutNanos, this::waitingFor, () -> list(edge));
            forwarder = new Forwarder(
                    volume,
                    options.peer != null
                            ? List.of(options.peer)
                            : options.settings.members().members().stream()
                                    .map(it -> Peer.of(it, options.name, options.tls))
                                    .toList(),
                    options.primaryFollowsWriter);
            monitor.register(protocol.commands());
        } else {
            volume = null;
            forwarder = null;
        }
        targetServer = options.listen == null
                ? null
                : NbdServer.start(new Listened(), options.tls.serverOptions(options.listen));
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
        public List<Export> list() {
            return List.of();
        }
    }

    TargetExports target() {
        return target;
    }

    NbdServer targetServer() {
        return Objects.requireNonNull(targetServer);
    }

    ClientServer clients() {
        return clients;
    }

    /// Returns the volume; null if the clients use the graph directly.
    @Nullable
    Volume volume() {
        return volume;
    }

    /// Accepts clients, and begins to look for the primary.
    void listen() throws IOException {
        clients.listen();
        if (forwarder != null) {
            forwarder.start();
        }
    }

    /// Also exports a disk of the volume as a vhost-user-blk device.
    void serve(VhostUserSocket socket) throws IOException {
        if (volume == null) {
            throw new IOException("--vhost-user-blk needs sync or checkpoint mode; in colo mode, use --export");
        }
        socket.serve(
                volume,
                clients,
                () -> nodes.parts().stream()
                        .allMatch(part -> WriteBuffering.survivesKill(daemon.graph(), part.edge())));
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
        if (volume == null) {
            clients.offer(direct);
            list(served);
        } else {
            volume.offer(disks.stream().map(VolumeDisk::describe).toList());
        }
        hasPath = true;
    }

    /// Shows the clients' exports in the monitor's queries.
    private void list(@Nullable Gate served) {
        for (Export export : clients.list()) {
            daemon.unlist(export.name());
            if (served != null) {
                daemon.list(export.name(), served, export);
            }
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
        forwarder.setEnabled(node.role() == Role.SECONDARY);
        boolean isPrimary = hasPath && node.role() == Role.PRIMARY && node.state() != State.FAILED;
        if (current != null && !isPrimary) {
            primary = null;
            current.close();
            volume.endRoute(current);
        } else if (isPrimary && node.durableIdentity().isPresent() && (current != null || isServing(node))) {
            if (current == null) {
                current = new PrimaryVolume(options.name, disks, actor.get(), targetServer());
                primary = current;
            }
            volume.useRoute(current, node.durableIdentity().get(), node.owner(), System.nanoTime());
            current.update();
            protocol.stateChanged();
        }
    }

    private static boolean isServing(ReplicaState node) {
        return node.isLossRecorded()
                && node.state() != State.WAITING
                && (node.isIdle() || node.state() != State.DEGRADED);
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

    /// Returns why a new client is refused. It runs on an event loop.
    private Optional<String> refusal() {
        ReplicaState node = actor.get().node();
        if (forwarder != null) {
            return node.role() == Role.SECONDARY && forwarder.isUnsupported()
                    ? Optional.of(
                            "this node is the secondary, and its peer's release does not accept forwarded requests; connect to the primary")
                    : Optional.empty();
        }
        return hasPath
                ? node.clientRefusal()
                : Optional.of("this node is changing its role or its disk's size; try again");
    }

    /// Describes what keeps the volume from serving; null if it can serve.
    @Nullable
    String waitingFor() {
        ReplicaState node = actor.get().node();
        if (node.role() == Role.SECONDARY) {
            return forwarder == null ? null : forwarder.waitingFor();
        }
        if (node.holdsWrites()) {
            return node.settings().arbitrated() && node.settings().onPeerLoss() == OnPeerLoss.CONTINUE
                    ? "the peer or the arbiter"
                    : "the peer";
        }
        return node.state() == State.WAITING ? "the secondary to join" : null;
    }

    /// Disconnects all clients.
    ///
    /// @param failRequests fails the requests that wait in the data path. Their clients are gone by then,
    ///     so they see a lost connection and no I/O error
    void closeClients(Runnable failRequests) {
        if (targetServer != null) {
            targetServer.hangUp();
        }
        clients.close(() -> {
            if (volume != null && forwarder != null) {
                volume.close();
                forwarder.close();
            }
            failRequests.run();
        });
    }

    void closeTarget() {
        if (targetServer != null) {
            targetServer.closeNow();
        }
    }
}
