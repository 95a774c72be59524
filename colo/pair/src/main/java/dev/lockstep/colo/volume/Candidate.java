package dev.lockstep.colo.volume;

import dev.lockstep.colo.link.HostLink;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Timing;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.runtime.Notifier;
import java.io.IOException;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import org.jspecify.annotations.Nullable;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// One node that a [Forwarder] polls because it may be the primary.
///
/// The volumes of a host are polled together, on the [HostLink]. A single node is polled by a virtual thread, and
/// delays its reply until it serves while there is no route.
final class Candidate implements HostLink.Listener {
    /// The shortest poll interval while there is no route.
    private static final long WAITING_NANOS = TimeUnit.MILLISECONDS.toNanos(50);

    private static final Duration POLL_TIMEOUT = Duration.ofSeconds(3);
    private static final ObjectNode WITH_CLIENTS = VolumeProtocol.query(true, false);
    private static final ObjectNode WITHOUT_CLIENTS = VolumeProtocol.query(false, false);

    final Peer peer;
    private final Forwarder forwarder;
    private final Volume volume;
    private final Notifier polled = new Notifier();
    private final Notifier wake = new Notifier();

    /// Counts the reasons to poll at once.
    private final AtomicLong pollRequests = new AtomicLong();

    private volatile HostLink.@Nullable Poll onHostLink;
    private volatile @Nullable QmpClient client;

    /// A second connection while this host has clients, so that acquiring the volume needs no handshake.
    private final AtomicReference<@Nullable QmpClient> spare = new AtomicReference<>();

    private volatile String condition = "has not answered yet";
    private volatile boolean unsupported;

    /// Whether the node's last reply has named this volume with another key.
    volatile boolean hasOtherKey;

    /// Whether the last poll has found no node that answers it. The start of a replica counts as a change.
    private volatile boolean lacksCommand;

    /// The last poll that has ended.
    private volatile Poll last = new Poll(System.nanoTime(), null, Optional.empty());

    /// @param beginNanos a time before the node was asked
    /// @param reply null if there was none
    private record Poll(long beginNanos, @Nullable JsonNode reply, Optional<VolumeProtocol.Offer> offer) {}

    Candidate(Forwarder forwarder, Volume volume, Peer peer) {
        this.forwarder = forwarder;
        this.volume = volume;
        this.peer = peer;
    }

    String describe() {
        return peer.monitor() + " " + condition;
    }

    /// Whether the node does not accept forwarded requests, because of its fixed role or its mode.
    boolean isUnsupported() {
        return unsupported;
    }

    boolean isLastPrimary() {
        return forwarder.isLastPrimary(this);
    }

    /// Begins to poll a member, which may turn out to be a single node.
    void pollOnHostLink() {
        onHostLink = HostLink.poll(peer, VolumeProtocol.QUERY, this);
    }

    /// Begins to poll a single node.
    void pollDirectly() {
        Thread.ofVirtual().name("colo-forwarder").start(this::run);
    }

    void pollSoon() {
        pollRequests.incrementAndGet();
        wake.signal();
        HostLink.Poll poll = onHostLink;
        if (poll != null) {
            poll.runSoon();
        }
    }

    void routeEnded() {
        polled.signal();
    }

    @Override
    public ObjectNode arguments() {
        return forwarder.forwardsClients() ? WITH_CLIENTS : WITHOUT_CLIENTS;
    }

    @Override
    public long delayNanos() {
        return volume.waiting() > 0 ? WAITING_NANOS : isLazy() ? intervalNanos() : Timing.TICK_NANOS;
    }

    @Override
    public boolean isLazy() {
        return lacksCommand || (!forwarder.needsRoute() && !forwarder.forwardsClients());
    }

    @Override
    @SuppressWarnings("ReferenceEquality")
    public void replied(JsonNode reply, long sentNanos) throws QmpException {
        Poll before = last;
        conclude(new Poll(sentNanos, reply, reply == before.reply() ? before.offer() : decode(reply)));
    }

    private Optional<VolumeProtocol.Offer> decode(JsonNode reply) throws QmpException {
        unsupported = false;
        lacksCommand = false;
        String name = reply.path("pair").asString();
        KeyTag tag = KeyTag.in(name);
        boolean isSameVolume = name.equals(tag.appendTo(peer.target().export()));
        if (!isSameVolume || !tag.equals(forwarder.keyTag)) {
            condition = isSameVolume ? forwarder.keyTag.describeOther(tag) : "belongs to the pair '%s'".formatted(name);
            hasOtherKey = isSameVolume;
            return Optional.empty();
        }
        hasOtherKey = false;
        Optional<VolumeProtocol.Offer> offer = VolumeProtocol.decodeOffer(reply);
        condition = offer.isEmpty() ? "is not serving" : "has an outdated disk";
        if (onHostLink == null && !peer.volumeId().isEmpty()) {
            // A single node has no volume ID, so only an offer shows which volume has replied.
            if (offer.isEmpty()) {
                return offer;
            }
            if (!forwarder.identity().ownsHistory().test(offer.get().identity().pair())) {
                throw new QmpException("it serves another volume with the same name");
            }
        }
        try {
            VolumeProtocol.decodeMembers(reply).ifPresent(it -> forwarder.follow(it.version(), it.members()));
        } catch (IllegalArgumentException | JacksonException e) {
            throw new QmpException("it reports an invalid member: " + e.getMessage());
        }
        return offer;
    }

    @Override
    public void failed(IOException cause) {
        fail(cause, System.nanoTime());
    }

    private void fail(Exception cause, long beginNanos) {
        lacksCommand = cause instanceof QmpException e && e.errorClass() == ErrorClass.COMMAND_NOT_FOUND;
        unsupported = lacksCommand && onHostLink == null;
        if (lacksCommand) {
            condition = unsupported ? "does not accept forwarded requests" : "runs no replica";
        } else {
            condition = cause instanceof QmpException e
                    ? "failed: " + e.description()
                    : "is unreachable: " + cause.getMessage();
        }
        conclude(new Poll(beginNanos, null, Optional.empty()));
    }

    private void conclude(Poll poll) {
        forwarder.route(this, poll.offer(), poll.beginNanos());
        last = poll;
        polled.signal();
    }

    @Override
    public void foundNoHost() {
        onHostLink = null;
        pollDirectly();
    }

    private void run() {
        boolean idle = false;
        while (forwarder.isCandidate(this)) {
            long seen = pollRequests.get();
            long begin = System.nanoTime();
            boolean awaits = forwarder.needsRoute();
            poll(awaits, idle, begin);
            idle = false;
            if (client != null && forwarder.needsRoute()) {
                LockSupport.parkNanos(awaits ? begin + WAITING_NANOS - System.nanoTime() : 0);
            } else if (client == null) {
                LockSupport.parkNanos(volume.waiting() > 0 ? WAITING_NANOS : Timing.TICK_NANOS);
            } else {
                idle = !wake.awaitUninterruptibly(() -> pollRequests.get() != seen, Timing.TICK_NANOS);
            }
        }
        disconnect();
    }

    /// @param awaits whether the node delays its reply until it serves, for at most one tick
    /// @param idle whether no request has waited for a tick, so that a handshake delays none
    private void poll(boolean awaits, boolean idle, long beginNanos) {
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
            ObjectNode query = VolumeProtocol.query(forwarder.forwardsClients(), awaits);
            replied(connection.execute(VolumeProtocol.QUERY, query, POLL_TIMEOUT), beginNanos);
        } catch (QmpException e) {
            fail(e, beginNanos);
        } catch (IOException | InterruptedException | RuntimeException e) {
            disconnect();
            fail(e, beginNanos);
        }
    }

    /// Polls, and returns what the node offers; empty if it does not serve or answer, or if the route has ended.
    Optional<VolumeProtocol.Offer> pollNow(RemoteRoute used) {
        long asked = System.nanoTime();
        pollSoon();
        boolean fresh = polled.awaitUninterruptibly(
                () -> !forwarder.isCurrent(used) || last.beginNanos() - asked > 0, POLL_TIMEOUT.toNanos());
        return fresh && forwarder.isCurrent(used) ? last.offer() : Optional.empty();
    }

    /// Returns a connection to the node's monitor, which the caller closes.
    QmpClient connect() throws IOException, InterruptedException {
        QmpClient open = spare.getAndSet(null);
        return open != null && open.isOpen() ? open : HostLink.connect(peer, POLL_TIMEOUT);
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

    /// Ends the polls of a node that is no longer a candidate. It does not block.
    void stop() {
        HostLink.Poll poll = onHostLink;
        if (poll != null) {
            poll.close();
        }
        pollSoon();
        disconnect();
    }
}
