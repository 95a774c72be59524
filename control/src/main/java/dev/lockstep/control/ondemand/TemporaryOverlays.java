package dev.lockstep.control.ondemand;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.nbd.Exports.Peer;
import java.io.IOException;
import java.time.Duration;
import java.util.HashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.SequencedSet;
import java.util.Set;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;

/// Gives each client a private overlay in an unnamed file, which outlasts a broken connection. Thread-safe.
///
/// NBD does not show whether a connection continues an earlier one, so each overlay has an [Owner]. The rules are:
///
/// 1. An overlay ends with its last connection if that ends cleanly, or if nothing has been written.
/// 2. Otherwise it waits for its owner's next connection, provided that the owner is a single client.
/// 3. An owner whose overlay was discarded in any other way is rejected, because it may be a running guest.
public final class TemporaryOverlays implements DiskSource {
    /// A file system's block, so that most writes copy nothing from the template.
    private static final int CLUSTER_BYTES = 4096;

    /// The overlays that may wait for their clients, unless more clients have been connected at the same time.
    private static final int WAITING_LIMIT_MIN = 64;

    /// Bounds the memory for rule 3.
    private static final int REJECTED_OWNERS_MAX = 1 << 16;

    /// How long a closed connection may take to complete its requests.
    private static final Duration LEAVE_TIMEOUT = Duration.ofSeconds(1);

    private final OverlaySettings settings;
    private final BufferStore store;
    private final boolean awaitsReconnect;

    /// Guards: overlays, waiting, rejected, waitingLimit, isClosed, and the fields of each overlay.
    private final ReentrantLock lock = new ReentrantLock();

    private final Set<Overlay> overlays = new LinkedHashSet<>();

    /// The overlays without a connection, the longest waiting first. A subset of `overlays`.
    private final SequencedSet<Overlay> waiting = new LinkedHashSet<>();

    private final SequencedSet<Owner> rejected = new LinkedHashSet<>();
    private int waitingLimit = WAITING_LIMIT_MIN;
    private boolean isClosed;

    /// Fails if the store cannot create a file.
    ///
    /// @param awaitsReconnect false if no client reconnects, so that rule 1 applies to a broken connection too
    public TemporaryOverlays(OverlaySettings settings, BufferStore store, boolean awaitsReconnect) throws IOException {
        this.settings = settings;
        this.awaitsReconnect = awaitsReconnect;
        this.store = store.encryptedLike(settings.templateNode());
        this.store.create("overlay", settings.template().size()).close();
    }

    /// All that is known about whose overlay it is.
    private sealed interface Owner {}

    /// A single client, whose connections share one overlay.
    private record Identified(ClientName client) implements Owner {}

    /// Anonymous clients in one [ClientProcess]. Each connection has its own overlay.
    private record LocalProcess(ProcessHandle process) implements Owner {}

    /// Any number of anonymous clients with one address or user. Each connection has its own overlay.
    private record Origin(String name) implements Owner {}

    private final class Overlay {
        final Owner owner;
        final ByteBudget budget = ByteBudget.quota(settings.limitBytes());
        final Map<Peer, User> users = new HashMap<>();

        /// Whether the owner may be several clients, so that its next connection need not be this overlay's.
        boolean isAmbiguous;

        /// Whether the last connection that has used the overlay has ended without a clean disconnect, so that its
        /// client may reconnect.
        boolean isBroken;

        /// Keeps the disk open from the end of its first connection until the overlay ends.
        Runnable release = () -> {};

        Overlay(Owner owner) {
            this.owner = owner;
            this.isAmbiguous = owner instanceof Origin;
        }

        boolean isWritten() {
            return budget.used() > 0;
        }
    }

    /// A connection that holds an overlay.
    private record User(Peer peer, @Nullable ProcessHandle process, CountDownLatch left) {}

    @Override
    public List<String> names() {
        return List.of(settings.exportName());
    }

    @Override
    public @Nullable Disk find(String name, Peer peer) throws IOException, InterruptedException {
        ClientName client = settings.identify(name, peer);
        if (client == null) {
            return null;
        }
        ProcessHandle process = client.isAnonymous() || client.isOnlyTls() ? ClientProcess.of(peer) : null;
        Owner owner;
        if (client.isAnonymous()) {
            owner = process == null ? new Origin(peer.origin()) : new LocalProcess(process);
        } else {
            owner = new Identified(client);
        }
        if (!client.isAnonymous()) {
            boolean _ = settleConnections(owner);
        } else if (awaitsReconnect && !settleConnections(owner)) {
            throw rejection(
                    "an earlier connection from %s has a temporary overlay and does not respond, and this may be its client"
                            .formatted(peer.origin()));
        }
        Overlay overlay = join(owner, new User(peer, process, new CountDownLatch(1)));
        String id = client.isAnonymous() ? peer.origin() : client.toString();
        return new Disk(overlay, id, () -> open(overlay, id));
    }

    /// Lets those of an owner's connections end whose other end is closed, because a client may reconnect before the
    /// server has noticed the break. Returns false if one neither responds nor ends.
    private boolean settleConnections(Owner owner) throws InterruptedException {
        long sinceNanos = System.nanoTime();
        for (User user : writers(owner)) {
            if (!user.peer().responds(sinceNanos)
                    && !user.left().await(LEAVE_TIMEOUT.toNanos(), TimeUnit.NANOSECONDS)) {
                return false;
            }
        }
        return true;
    }

    private List<User> writers(Owner owner) {
        lock.lock();
        try {
            return overlaysOf(owner).stream()
                    .filter(Overlay::isWritten)
                    .flatMap(overlay -> overlay.users.values().stream())
                    .toList();
        } finally {
            lock.unlock();
        }
    }

    private List<Overlay> overlaysOf(Owner owner) {
        return overlays.stream().filter(it -> it.owner.equals(owner)).toList();
    }

    private Overlay join(Owner owner, User user) throws Rejection {
        lock.lock();
        try {
            forgetEndedProcesses();
            if (rejected.contains(owner)) {
                throw owner instanceof Identified(ClientName client)
                        ? new Rejection(
                                "the temporary overlay of %s was discarded, because too many overlays were waiting for their clients. Restart the client with a new name in the export '%s'"
                                        .formatted(client, namedExport()))
                        : rejection(
                                "a connection from %s has broken and lost its temporary overlay, and this may be its client"
                                        .formatted(user.peer().origin()));
            }
            List<Overlay> own = overlaysOf(owner);
            Overlay overlay = own.stream()
                    .filter(it -> owner instanceof Identified || waiting.contains(it))
                    .findFirst()
                    .orElseGet(() -> new Overlay(owner));
            if (owner instanceof Identified(ClientName client) && client.isOnlyTls() && !isOneProcess(overlay, user)) {
                throw new Rejection(
                        "the temporary overlay of %s is in use by another connection. If several clients have this TLS identity, connect each to the export '%s' with its own name"
                                .formatted(client, namedExport()));
            }
            if (overlays.add(overlay) && !own.isEmpty()) {
                overlaysOf(owner).forEach(it -> it.isAmbiguous = true);
            }
            overlay.users.put(user.peer(), user);
            waiting.remove(overlay);
            waitingLimit = Math.max(waitingLimit, overlays.size() - waiting.size());
            return overlay;
        } finally {
            lock.unlock();
        }
    }

    private static boolean isOneProcess(Overlay overlay, User user) {
        return overlay.users.values().stream()
                .allMatch(other -> other.process() != null && other.process().equals(user.process()));
    }

    private Rejection rejection(String cause) {
        return new Rejection("%s. %s. If no client reconnects by itself, pass --discard-on-break"
                .formatted(cause, ClientName.advice(settings.exportName())));
    }

    private String namedExport() {
        return ClientName.namedExport(settings.exportName());
    }

    @Override
    public void leave(Disk disk, Peer peer, Runnable release) {
        lock.lock();
        try {
            Overlay overlay = (Overlay) disk.key();
            overlay.release.run();
            overlay.release = release;
            if (awaitsReconnect && peer.hasOpenedExport()) {
                overlay.isBroken = !peer.hasDisconnectedCleanly();
            }
            User user = Objects.requireNonNull(overlay.users.remove(peer));
            if (overlay.users.isEmpty()) {
                keepOrDiscard(overlay);
            }
            user.left().countDown();
        } finally {
            lock.unlock();
        }
    }

    private void keepOrDiscard(Overlay overlay) {
        if (isClosed || !overlay.isBroken || !overlay.isWritten()) {
            discard(overlay);
        } else if (overlay.isAmbiguous) {
            discardAndReject(overlay);
        } else {
            waiting.add(overlay);
            forgetEndedProcesses();
            if (waiting.size() > waitingLimit) {
                discardAndReject(waiting.getFirst());
            }
        }
    }

    private void forgetEndedProcesses() {
        rejected.removeIf(TemporaryOverlays::hasEnded);
        waiting.stream().filter(it -> hasEnded(it.owner)).toList().forEach(this::discard);
    }

    private static boolean hasEnded(Owner owner) {
        return owner instanceof LocalProcess(ProcessHandle process) && !process.isAlive();
    }

    private void discardAndReject(Overlay overlay) {
        discard(overlay);
        if (rejected.add(overlay.owner) && rejected.size() > REJECTED_OWNERS_MAX) {
            rejected.removeFirst();
        }
    }

    private void discard(Overlay overlay) {
        overlays.remove(overlay);
        waiting.remove(overlay);
        overlay.release.run();
    }

    @Override
    public void close() {
        lock.lock();
        try {
            isClosed = true;
            List.copyOf(waiting).forEach(this::discard);
        } finally {
            lock.unlock();
        }
    }

    private Gate open(Overlay overlay, String id) throws IOException {
        Graph graph = settings.opener().graph();
        BlockDevice changes = store.create("overlay", settings.template().root().size());
        Gate backing = graph.connect(settings.templateNode(), true);
        BufferOverlay device = new BufferOverlay("overlay of " + id, backing, changes, CLUSTER_BYTES, overlay.budget);
        Node node = new Node(graph.freshName(), "snapshot", "", device, Map.of("backing", backing));
        graph.add(node);
        graph.leaveToUsers(node);
        return graph.connect(node, false);
    }
}
