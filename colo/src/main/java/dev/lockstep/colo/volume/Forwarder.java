package dev.lockstep.colo.volume;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.Signal;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds the primary among other hosts, and keeps a [Volume] routed to it.
///
/// One thread per candidate polls its monitor. The poll is also the heartbeat of the route: when the
/// primary stops answering or serving, the route's connections are closed, so that its requests wait for
/// the next route. Without a route, a candidate delays its reply until it serves.
///
/// @hidden
public final class Forwarder implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// The shortest poll interval while there is no route.
    private static final long WAITING_NANOS = TimeUnit.MILLISECONDS.toNanos(50);
    private static final Duration POLL_TIMEOUT = Duration.ofSeconds(3);

    private final Volume volume;
    private final String pair;
    private final boolean takesPrimaryRole;
    private final List<Candidate> candidates;
    private final Signal wake = new Signal();

    /// Guards: changes of route and enabled. It is never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile @Nullable RemoteRoute route;
    private volatile boolean enabled;
    private volatile boolean closed;

    /// Counts the reasons to poll at once.
    private final AtomicLong pollRequests = new AtomicLong();

    /// @param takesPrimaryRole whether the primary is asked to switch over when this host acquires the volume
    public Forwarder(Volume volume, List<Peer> peers, boolean takesPrimaryRole) {
        this.volume = volume;
        this.takesPrimaryRole = takesPrimaryRole;
        pair = peers.getFirst().target().export();
        candidates = peers.stream().map(Candidate::new).toList();
        volume.onWait(this::pollSoon);
    }

    public void start() {
        candidates.forEach(
                candidate -> Thread.ofPlatform().daemon().name("colo-forwarder").start(candidate::run));
    }

    /// Sets whether the volume is routed to other hosts. It does not block.
    public void setEnabled(boolean on) {
        if (on == enabled) {
            return;
        }
        lock.lock();
        try {
            enabled = on;
            endRoute(route);
        } finally {
            lock.unlock();
        }
        pollSoon();
    }

    /// Whether a candidate runs a release that does not accept forwarded requests.
    public boolean isUnsupported() {
        return candidates.stream().allMatch(candidate -> candidate.unsupported);
    }

    /// Returns the primary that requests go to; empty if there is none.
    public Optional<Address> primary() {
        return Optional.ofNullable(route).map(it -> it.peer().monitor());
    }

    /// Describes what requests wait for; null if there is a route.
    public @Nullable String waitingFor() {
        return route != null
                ? null
                : candidates.stream().map(Candidate::describe).collect(Collectors.joining("; ", "a primary (", ")"));
    }

    private boolean needsRoute() {
        return enabled && route == null;
    }

    private void pollSoon() {
        pollRequests.incrementAndGet();
        wake.signal();
    }

    /// Ends a route if it is the current one.
    private void endRoute(@Nullable RemoteRoute ended) {
        lock.lock();
        try {
            if (ended != null && ended.equals(route)) {
                route = null;
                volume.endRoute(ended);
                ended.close();
                candidates.forEach(candidate -> candidate.polled.signal());
            }
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void close() {
        closed = true;
        setEnabled(false);
        pollSoon();
        candidates.forEach(Candidate::disconnect);
    }

    /// One node that may be the primary.
    final class Candidate {
        final Peer peer;
        private final Signal polled = new Signal();
        private volatile @Nullable QmpClient client;

        /// A second connection while this host has clients, so that acquiring the volume needs no handshake.
        private final AtomicReference<@Nullable QmpClient> spare = new AtomicReference<>();

        private volatile String condition = "has not answered yet";
        private volatile boolean unsupported;

        /// The last poll that has ended: when it began, and what the node offered.
        private volatile Poll last = new Poll(System.nanoTime(), Optional.empty());

        private record Poll(long beginNanos, Optional<VolumeProtocol.Offer> offer) {}

        private Candidate(Peer peer) {
            this.peer = peer;
        }

        private String describe() {
            return peer.monitor() + " " + condition;
        }

        private void run() {
            boolean idle = false;
            while (!closed) {
                long seen = pollRequests.get();
                long begin = System.nanoTime();
                boolean awaits = needsRoute();
                Optional<VolumeProtocol.Offer> offer = poll(awaits, idle);
                idle = false;
                route(offer, begin);
                last = new Poll(begin, offer);
                polled.signal();
                if (client != null && needsRoute()) {
                    LockSupport.parkNanos(awaits ? begin + WAITING_NANOS - System.nanoTime() : 0);
                } else if (client == null) {
                    LockSupport.parkNanos(volume.waiting() > 0 ? WAITING_NANOS : Timing.TICK_NANOS);
                } else {
                    idle = !wake.await(() -> pollRequests.get() != seen, Timing.TICK_NANOS);
                }
            }
            disconnect();
        }

        /// @param awaits whether the node delays its reply until it serves, for at most one tick
        /// @param idle whether no request has waited for a tick, so that a handshake delays none
        private Optional<VolumeProtocol.Offer> poll(boolean awaits, boolean idle) {
            try {
                QmpClient connection = client;
                if (connection == null) {
                    connection = connect();
                    client = connection;
                }
                if (unsupported || !volume.hasClients()) {
                    closeSpare();
                } else if (idle && !awaits) {
                    // The two connections take turns, so that a firewall drops neither for being idle.
                    QmpClient next = connect();
                    spare.set(connection);
                    connection = next;
                    client = next;
                }
                JsonNode reply = connection.execute(
                        VolumeProtocol.QUERY,
                        Json.object()
                                .put("clients", enabled && volume.hasClients())
                                .put("await", awaits),
                        POLL_TIMEOUT);
                unsupported = false;
                Optional<VolumeProtocol.Offer> offer = VolumeProtocol.decodeOffer(reply);
                String name = reply.path("pair").asText();
                condition = !name.equals(pair)
                        ? "belongs to the pair '%s'".formatted(name)
                        : offer.isEmpty() ? "is not serving" : "has an outdated disk";
                return offer.filter(_ -> name.equals(pair));
            } catch (QmpException e) {
                unsupported = e.errorClass() == ErrorClass.COMMAND_NOT_FOUND;
                condition = unsupported ? "does not accept forwarded requests" : "failed: " + e.description();
            } catch (IOException | InterruptedException | RuntimeException e) {
                condition = "is unreachable: " + e.getMessage();
                unsupported = false;
                disconnect();
            }
            return Optional.empty();
        }

        private void route(Optional<VolumeProtocol.Offer> offered, long observedNanos) {
            lock.lock();
            try {
                RemoteRoute current = route;
                boolean ours = current != null && current.peer().equals(peer);
                Optional<VolumeProtocol.Offer> usable =
                        offered.filter(it -> enabled && !volume.isSuperseded(it.identity()));
                if (usable.isEmpty()) {
                    if (ours) {
                        endRoute(current);
                    }
                    return;
                }
                VolumeProtocol.Offer offer = usable.get();
                // Of two primaries in split brain, the volume stays with the one that it uses.
                if (current != null && !ours && !offer.identity().descendsFrom(current.identity())) {
                    return;
                }
                if (current == null || !current.token().equals(offer.token())) {
                    endRoute(current);
                    current = new RemoteRoute(this, offer, takesPrimaryRole);
                    route = current;
                    volume.offer(offer.disks());
                    LOG.info("{}: requests are forwarded to {}", pair, peer.monitor());
                }
                volume.useRoute(current, offer.identity(), offer.owner(), observedNanos);
            } finally {
                lock.unlock();
            }
        }

        /// Polls, and returns what the node offers; empty if it does not serve or answer, or if the route has ended.
        Optional<VolumeProtocol.Offer> pollNow(RemoteRoute used) {
            long asked = System.nanoTime();
            pollSoon();
            boolean fresh =
                    polled.await(() -> !used.equals(route) || last.beginNanos() - asked > 0, POLL_TIMEOUT.toNanos());
            return fresh && used.equals(route) ? last.offer() : Optional.empty();
        }

        /// Returns a connection to the node's monitor, which the caller closes.
        QmpClient connect() throws IOException, InterruptedException {
            QmpClient open = spare.getAndSet(null);
            return open != null && open.isOpen() ? open : peer.connect(POLL_TIMEOUT, new QmpClient.Listener() {});
        }

        private void closeSpare() {
            QmpClient unused = spare.getAndSet(null);
            if (unused != null) {
                unused.close();
            }
        }

        private void disconnect() {
            closeSpare();
            QmpClient connection = client;
            client = null;
            if (connection != null) {
                connection.close();
            }
        }
    }
}
