package dev.lockstep.colo.volume;

import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.link.VolumeIdentity;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.nbd.Address;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.function.UnaryOperator;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Finds the primary among other hosts, and keeps a [Volume] routed to it.
///
/// The candidates follow the membership that the local node or any candidate reports. Each [Candidate] is polled,
/// and the poll is also the heartbeat of the route: when the primary stops answering or serving, the route's
/// connections are closed, so that its requests wait for the next route.
public final class Forwarder implements AutoCloseable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final Volume volume;
    private final String pair;
    private final VolumeIdentity identity;
    private final PairTls tls;
    private final BooleanSupplier takesPrimaryRole;

    /// Guards: changes of route, enabled, candidates and membersVersion. It is never held across I/O.
    private final ReentrantLock lock = new ReentrantLock();

    private volatile List<Candidate> candidates = List.of();

    /// The version of the membership that the candidates follow; -1 before the first.
    private volatile long membersVersion = -1;

    private volatile List<Member> addresses = List.of();
    private volatile @Nullable RemoteRoute route;
    private volatile boolean enabled;
    private volatile boolean closed;

    /// The key that a primary must have.
    volatile KeyTag keyTag = KeyTag.NONE;

    /// Maps a member's published addresses to those at which this host reaches it. Tests put a lossy link there.
    volatile UnaryOperator<Peer> routing = UnaryOperator.identity();

    /// @param takesPrimaryRole whether the primary is asked to switch over when this host acquires the volume
    Forwarder(String pair, VolumeIdentity identity, Volume volume, PairTls tls, BooleanSupplier takesPrimaryRole) {
        this.pair = pair;
        this.identity = identity;
        this.volume = volume;
        this.tls = tls;
        this.takesPrimaryRole = takesPrimaryRole;
        volume.onWait(this::pollSoon);
    }

    VolumeIdentity identity() {
        return identity;
    }

    /// Also looks for the primary on these nodes, until a newer membership leaves them out. It does not block.
    public void addCandidates(List<Peer> peers) {
        add(peers, Candidate::pollDirectly);
    }

    private void add(List<Peer> peers, Consumer<Candidate> start) {
        lock.lock();
        try {
            for (Peer peer : peers) {
                if (!closed
                        && candidates.stream().noneMatch(it -> it.peer.monitor().equals(peer.monitor()))) {
                    Candidate added = new Candidate(this, volume, peer);
                    candidates =
                            Stream.concat(candidates.stream(), Stream.of(added)).toList();
                    start.accept(added);
                }
            }
        } finally {
            lock.unlock();
        }
    }

    /// Also looks for the primary on these members, other than this host. It does not block.
    public void addMembers(List<Member> members) {
        add(peers(members), Candidate::pollOnHostLink);
    }

    /// Adds members like [#addMembers], at addresses that take precedence over those in a membership record. Only a
    /// primary can correct the record, and the members must reach each other to elect one.
    public void setAddresses(List<Member> members) {
        lock.lock();
        try {
            addresses = List.copyOf(members);
            addMembers(members);
        } finally {
            lock.unlock();
        }
    }

    /// Returns the members of the last [#setAddresses].
    public List<Member> addresses() {
        return addresses;
    }

    private List<Peer> peers(List<Member> members) {
        return members.stream()
                .filter(member -> !member.name().equals(volume.host()))
                .map(member -> Peer.of(member.findIn(addresses), pair, identity.id(), tls))
                .map(routing)
                .toList();
    }

    /// Makes the members the only candidates, unless a membership as new is known. The node that requests go to
    /// remains a candidate, because it may have been given under another address. It does not block.
    public void follow(long version, List<Member> members) {
        if (version <= membersVersion) {
            return;
        }

        List<Candidate> dropped;
        lock.lock();
        try {
            if (version <= membersVersion) {
                return;
            }
            membersVersion = version;
            List<Peer> peers = peers(members);
            RemoteRoute current = route;
            dropped = candidates.stream()
                    .filter(it -> !peers.contains(it.peer)
                            && (current == null || !current.peer().equals(it.peer)))
                    .toList();
            candidates = candidates.stream().filter(it -> !dropped.contains(it)).toList();
            add(peers, Candidate::pollOnHostLink);
        } finally {
            lock.unlock();
        }
        dropped.forEach(Candidate::stop);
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

    /// Whether there are candidates, and none accepts forwarded requests.
    public boolean isUnsupported() {
        return !candidates.isEmpty() && candidates.stream().allMatch(candidate -> candidate.isUnsupported());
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

    /// Whether a node has replied with another key than this host's.
    boolean hasFoundOtherKey() {
        return candidates.stream().anyMatch(it -> it.hasOtherKey);
    }

    boolean needsRoute() {
        return enabled && route == null;
    }

    void pollSoon() {
        candidates.forEach(Candidate::pollSoon);
    }

    /// Ends a route if it is the current one.
    private void endRoute(@Nullable RemoteRoute ended) {
        lock.lock();
        try {
            if (ended != null && ended.equals(route)) {
                route = null;
                volume.endRoute(ended);
                ended.close();
                candidates.forEach(Candidate::routeEnded);
            }
        } finally {
            lock.unlock();
        }
    }

    @Override
    public void close() {
        lock.lock();
        try {
            closed = true;
        } finally {
            lock.unlock();
        }
        setEnabled(false);
        candidates.forEach(Candidate::stop);
    }

    /// Routes the volume for what a candidate offers.
    ///
    /// @param observedNanos a time before the candidate was asked
    void route(Candidate candidate, Optional<VolumeProtocol.Offer> offered, long observedNanos) {
        lock.lock();
        try {
            RemoteRoute current = route;
            boolean ours = current != null && current.peer().equals(candidate.peer);
            Optional<VolumeProtocol.Offer> usable =
                    offered.filter(it -> enabled && isCandidate(candidate) && !volume.isSuperseded(it.identity()));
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
                current = new RemoteRoute(candidate, offer, takesPrimaryRole.getAsBoolean());
                route = current;
                volume.offer(offer.disks());
                LOG.info("{}: requests are forwarded to {}", pair, candidate.peer.monitor());
            }
            volume.noteRevert(offer.revertedAt());
            volume.useRoute(current, offer.identity(), offer.owner(), observedNanos);
        } finally {
            lock.unlock();
        }
    }

    boolean isCandidate(Candidate candidate) {
        return !closed && candidates.contains(candidate);
    }

    /// Whether neither this node nor another one has replaced a candidate as the primary. It may be unreachable.
    boolean isLastPrimary(Candidate candidate) {
        boolean isReplaced =
                primary().filter(it -> !it.equals(candidate.peer.monitor())).isPresent();
        return enabled && isCandidate(candidate) && !isReplaced;
    }

    boolean isCurrent(RemoteRoute used) {
        return used.equals(route);
    }

    /// Whether this host has clients whose requests go to other hosts.
    boolean forwardsClients() {
        return enabled && volume.hasClients();
    }
}
