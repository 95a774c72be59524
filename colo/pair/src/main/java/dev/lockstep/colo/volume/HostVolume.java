package dev.lockstep.colo.volume;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.control.command.Command;
import dev.lockstep.export.vhost.DeviceOptions;
import dev.lockstep.export.vhost.VhostUserServer;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.qmp.Json;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.node.ObjectNode;

/// A volume on one host: its exports, its clients and their route to the primary.
///
/// It outlives the host's replica, so clients keep their connections when one is added or removed. Without a replica
/// it forwards all requests. Thread-safe.
public final class HostVolume implements ServedVolume {
    /// The node of the volume on this host. No method blocks.
    public interface Replica {
        /// Returns why a new client is refused. It runs on an event loop.
        Optional<String> refusal();

        /// Describes what keeps the volume from serving; null if it can serve.
        @Nullable
        String waitingFor();

        /// Runs after the volume has been given new exports.
        void exportsChanged();

        /// Returns how long a request waits for a route.
        long clientTimeoutNanos();

        /// Whether the primary is asked to switch over when this host acquires the volume.
        boolean takesPrimaryRole();

        /// Whether this host's disks keep their unflushed writes when the process is killed.
        boolean survivesKill();
    }

    /// How long a front end waits for the first route. QEMU's main loop is blocked meanwhile.
    private static final Duration FRONT_END_TIMEOUT = Duration.ofSeconds(2);

    /// How long the primary's flush may delay the stop of this host's replica.
    private static final Duration LAST_FLUSH_TIMEOUT = Shutdown.TIMEOUT.dividedBy(2);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final String name;
    private final ClientServer clients;
    private final Volume volume;
    private final Forwarder forwarder;
    private final AtomicBoolean refused = new AtomicBoolean();
    private final Replica absent;
    private volatile Replica replica;

    /// Adds a volume to a server. It has no exports until it has a replica or has found the primary.
    ///
    /// @param host the member name of this host; empty if it has none
    /// @param clientTimeoutNanos how long a request waits for a route while there is no replica
    public HostVolume(
            String name,
            VolumeIdentity identity,
            String host,
            SharedServer server,
            PairTls tls,
            long clientTimeoutNanos) {
        this.name = name;
        absent = new NoReplica(clientTimeoutNanos);
        replica = absent;
        clients = new ClientServer(server, name, identity.readOnly(), () -> replica.refusal());
        volume = new Volume(
                host,
                clients,
                () -> replica.clientTimeoutNanos(),
                () -> replica.waitingFor(),
                () -> replica.exportsChanged());
        forwarder = new Forwarder(name, identity, volume, tls, () -> replica.takesPrimaryRole());
    }

    private final class NoReplica implements Replica {
        private final long clientTimeoutNanos;

        NoReplica(long clientTimeoutNanos) {
            this.clientTimeoutNanos = clientTimeoutNanos;
        }

        @Override
        public Optional<String> refusal() {
            // A client can arrive while the constructor runs.
            if (forwarder == null || !clients.list().isEmpty()) {
                return Optional.empty();
            }
            refused.set(true);
            return Optional.of("the volume '%s' waits for %s".formatted(name, waitingFor()));
        }

        @Override
        public @Nullable String waitingFor() {
            return forwarder.waitingFor();
        }

        @Override
        public void exportsChanged() {}

        @Override
        public long clientTimeoutNanos() {
            return clientTimeoutNanos;
        }

        @Override
        public boolean takesPrimaryRole() {
            return false;
        }

        @Override
        public boolean survivesKill() {
            return false;
        }
    }

    @Override
    public VolumeIdentity identity() {
        return forwarder.identity();
    }

    @Override
    public List<Export> exports() {
        return List.copyOf(clients.list());
    }

    @Override
    public void setLayer(ClientLayer layer) {
        clients.setLayer(layer);
    }

    /// Encrypts the clients' data, and forwards it only to a primary with the same key. It precedes the first route.
    public void encrypt(EncryptionKey key) {
        Map<String, DiskEncryption> disks = new ConcurrentHashMap<>();
        setLayer((disk, stored) ->
                disks.computeIfAbsent(disk, _ -> new DiskEncryption(disk, key)).layer(stored));
        forwarder.keyTag = KeyTag.of(key);
    }

    @Override
    public void setSupervised(boolean supervised) {
        volume.setSupervised(supervised);
    }

    @Override
    public void requireGeneration(@Nullable Nonce generation) {
        volume.supervision.requireGeneration(generation);
    }

    @Override
    public FailureHold failureHold() {
        return volume.failureHold;
    }

    @Override
    public boolean hasLostWrites() {
        return volume.hasLostWrites();
    }

    @Override
    public @Nullable Identity history() {
        return volume.history();
    }

    @Override
    public void disconnectOutdated() {
        clients.disconnectOutdated();
    }

    @Override
    public Optional<String> writerHost() {
        return primary().flatMap(PrimaryVolume::writerHost);
    }

    @Override
    public boolean pollForwardedWrites() {
        return primary().filter(PrimaryVolume::pollForwardedWrites).isPresent();
    }

    @Override
    public long pollForwardedReads() {
        return primary().map(PrimaryVolume::pollForwardedReads).orElse(0L);
    }

    @Override
    public boolean pollRefusedClients() {
        return refused.getAndSet(false);
    }

    @Override
    public boolean isPrimary() {
        return primary().isPresent();
    }

    public ClientServer clients() {
        return clients;
    }

    public Volume volume() {
        return volume;
    }

    public Forwarder forwarder() {
        return forwarder;
    }

    /// Returns the volume's route if this host serves as the primary.
    public Optional<PrimaryVolume> primary() {
        Volume.Binding local = volume.localBinding();
        return local != null && local.route() instanceof PrimaryVolume serving
                ? Optional.of(serving)
                : Optional.empty();
    }

    /// Sets the node on this host, which from now on enables the forwarder or routes the volume to its own disks.
    public void setReplica(Replica node) {
        replica = node;
    }

    /// Exports a disk as a vhost-user-blk device until [#close]. The disk need not be known yet: a front end
    /// that arrives too early waits briefly, and is then disconnected.
    public void serveVhostUser(String disk, String serial, Path socket) throws IOException {
        clients.add(VhostUserServer.listen(
                socket,
                (process, hasHungUp) -> openSession(disk, process, hasHungUp),
                new DeviceOptions(serial, SECTOR_BYTES, DeviceOptions.QUEUES_MAX)));
    }

    private VolumeSession openSession(String disk, int processId, BooleanSupplier hasHungUp) throws BlockException {
        if (clients.list().isEmpty()) {
            forwarder.pollSoon();
            try {
                boolean _ = volume.awaitRoute(FRONT_END_TIMEOUT);
            } catch (InterruptedException _) {
                Thread.currentThread().interrupt();
            }
        }
        return new VolumeSession(volume, clients, disk, processId, hasHungUp, () -> replica.survivesKill());
    }

    /// Forwards all requests from now on.
    public void forward() {
        replica = absent;
        forwarder.setEnabled(true);
    }

    /// Waits until there is a route to a primary, and returns whether there is.
    public boolean awaitServing(Duration timeout) throws InterruptedException {
        return volume.awaitRoute(timeout);
    }

    /// Whether there is a route to a primary, and new clients see at least this size. If not, the other hosts are
    /// polled at once, because a host without clients polls rarely. It does not block.
    public boolean serves(long minBytes) {
        boolean serving = volume.serves(minBytes);
        if (!serving) {
            forwarder.pollSoon();
        }
        return serving;
    }

    /// Returns the monitor commands for the time without a replica.
    ///
    /// @param lastError supplies why the replica has ended, or null
    public List<Command<?>> commands(Supplier<@Nullable String> lastError) {
        return List.of(
                Command.query(
                        "colo-status", "Returns the state of the volume on this host.", _ -> status(lastError.get())),
                Command.query(
                        "query-status",
                        "Reports `running`.",
                        _ -> Json.object().put("running", true).put("status", "running")));
    }

    /// Returns the state of the volume, with the keys that a node's status has for it.
    private ObjectNode status(@Nullable String lastError) {
        String waitingFor = forwarder.waitingFor();
        ObjectNode json = Json.object()
                .put("name", name)
                .put("role", "client")
                .put("state", waitingFor == null ? "running" : "waiting")
                .put("primary", forwarder.primary().map(Address::toString).orElse(null))
                .put("canServe", waitingFor == null);
        if (lastError != null) {
            json.put("lastError", lastError);
        }
        return json.set(
                "clients",
                Json.of(new Status.Clients(clients.count(), volume.waiting(), waitingFor, volume.isOwner())));
    }

    /// Disconnects the clients, and makes the primary flush the writes that they have not flushed.
    void flushAndClose() throws BlockException {
        Attempts<BlockException> flushes = new Attempts<>(BlockException.class);
        clients.close(() -> {
            connectToDisks().forEach(disk -> flushes.make(disk::flushEarlierWrites));
            volume.close();
            forwarder.close();
        });
        flushes.finish();
    }

    private List<VolumeClient> connectToDisks() {
        return clients.listStored().stream()
                .map(export -> ((VolumeClient) export.root().device()).forConnection(WriterProcesses.Origin.UNKNOWN))
                .toList();
    }

    /// Runs this host's stop. If another host is the primary, the clients are disconnected and their writes are flushed
    /// first, because the primary may need this host's replica for that.
    public void flushForwardedBefore(Closeable stop) throws IOException {
        try (stop) {
            if (isPrimary() || volume.isClosed()) {
                return;
            }
            clients.hangUp();
            Map<String, Closeable> flushes = new HashMap<>();
            for (VolumeClient disk : connectToDisks()) {
                if (!disk.unflushed().isEmpty()) {
                    flushes.put("forwarding " + disk.description(), () -> flushForwarded(disk));
                }
            }
            new Shutdown(flushes, Thread.ofVirtual().factory()).await(LAST_FLUSH_TIMEOUT, Map::of, () -> false);
        }
    }

    /// Does not wait for a primary, which is often stopped first, and then has flushed its disks.
    private static void flushForwarded(VolumeClient disk) throws BlockException {
        disk.waitsForRoute = false;
        try {
            disk.flushEarlierWrites();
        } catch (BlockException e) {
            if (e.kind() != BlockException.Kind.GONE) {
                throw e;
            }
            LOG.warn(
                    "cannot flush {}: there is no primary. Unflushed writes may be lost, unless the primary has stopped cleanly",
                    disk.description());
        }
    }

    /// Disconnects the clients.
    ///
    /// @param failRequests fails the requests that wait in the replica's data path, after their clients are gone
    public void close(Runnable failRequests) {
        clients.close(() -> {
            volume.close();
            forwarder.close();
            failRequests.run();
        });
    }
}
