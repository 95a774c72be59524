package dev.lockstep.colo.volume;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.Signal;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Member;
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
import java.util.function.BooleanSupplier;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds the primary among other hosts, and keeps a [Volume] routed to it.
///
/// The candidates follow the membership that the local node or any candidate reports. One thread per candidate polls
/// its monitor. The poll is also the heartbeat of the route: when the primary stops answering or serving, the route's
/// connections are closed, so that its requests wait for the next route. Without a route, a candidate delays its reply
/// until it serves.
///
/// @hidden
public final class Forwarder implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// The shortest poll interval while there is no route.
    private static final long WAITING_NANOS = TimeUnit.MILLISECONDS.toNanos(50);
    private static final Duration POLL_TIMEOUT = Duration.ofSeconds(3);

    private final Volume volume;
    private final String pair;
    private final PairTls tls;
    private final BooleanSupplier takesPrimaryRole;
    private final Signal wake = new Signal();

    /// Guards: changes of route, enabled, candidates and membersVersion. It is never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile List<Candidate> candidates = List.of();

    /// The version of the membership that the candidates follow; -1 before the first.
    private volatile long membersVersion = -1;

    private volatile @Nullable RemoteRoute route;
    private volatile boolean enabled;
    private volatile boolean closed;

    /// Counts the reasons to poll at once.
    private final AtomicLong pollRequests = new AtomicLong();

    /// @param takesPrimaryRole whether the primary is asked to switch over when this host acquires the volume
    Forwarder(String pair, Volume volume, PairTls tls, BooleanSupplier takesPrimaryRole) {
        this.pair = pair;
        this.volume = volume;
        this.tls = tls;
        this.takesPrimaryRole = takesPrimaryRole;
        volume.onWait(this::pollSoon);
    }

    /// Also looks for the primary on these nodes, until a newer membership leaves them out. It does not block.
    public void addCandidates(List<Peer> peers) {
        lock.lock();
        try {
            for (Peer peer : peers) {
                if (!closed
                        && candidates.stream().noneMatch(it -> it.peer.monitor().equals(peer.monitor()))) {
                    Candidate added = new Candidate(peer);
                    candidates =
                            Stream.concat(candidates.stream(), Stream.of(added)).toList();
                    Thread.ofVirtual().name("colo-forwarder").start(added::run);
                }
            }
        } finally {
            lock.unlock();
        }
    }

    /// Also looks for the primary on these members, other than this host. It does not block.
    public void addMembers(List<Member> members) {
        addCandidates(peers(members));
    }

    private List<Peer> peers(List<Member> members) {
        return members.stream()
                .filter(member -> !member.name().equals(volume.host()))
                .map(member -> Peer.of(member, pair, tls))
                .toList();
    }

    /// Makes the members the only candidates, unless a membership as new is known. The node that requests go to
    /// remains a candidate, because it may have been given under another address. It does not block.
    public void follow(long version, List<Member> members) {
        if (version <= membersVersion) {
            return;
        }
        List<Peer> peers = peers(members);
        List<Candidate> dropped;
        lock.lock();
        try {
            if (version <= membersVersion) {
                return;
            }
            membersVersion = version;
            RemoteRoute current = route;
            dropped = candidates.stream()
                    .filter(it -> !peers.contains(it.peer)
                            && (current == null || !current.peer().equals(it.peer)))
                    .toList();
            candidates = candidates.stream().filter(it -> !dropped.contains(it)).toList();
            addCandidates(peers);
        } finally {
            lock.unlock();
        }
        dropped.forEach(Candidate::disconnect);
        wake.signal();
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
        return !candidates.isEmpty() && candidates.stream().allMatch(candidate -> candidate.unsupported);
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

        private boolean isWanted() {
            return !closed && candidates.contains(this);
        }

        private void run() {
            boolean idle = false;
            while (isWanted()) {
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
                if (!name.equals(pair)) {
                    return Optional.empty();
                }
                VolumeProtocol.decodeMembers(reply).ifPresent(it -> follow(it.version(), it.members()));
                return offer;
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
                        offered.filter(it -> enabled && isWanted() && !volume.isSuperseded(it.identity()));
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
                    current = new RemoteRoute(this, offer, takesPrimaryRole.getAsBoolean());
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
