package dev.lockstep.colo.link;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.protocol.LinkProtocol;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.time.Duration;
import java.util.Collection;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.ToLongFunction;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Carries a node's requests to its peer or to the other members, and sends the heartbeat of each session of a primary.
public final class PeerConnection implements MemberAddresses, AutoCloseable {
    /// The node that owns the connection. Its methods are called from any thread.
    public interface Host {
        /// Queues an event for the state machine.
        void post(Event event);

        /// Begins to answer the requests for blocks that a pair's secondary has announced. It does not block.
        void supplyBlocks();

        /// Returns what the peer must have too, for a pair of this name.
        LinkProtocol.Common common(String name);

        /// Exchanges what a member must know before it is joined.
        void prepareJoin(String member) throws IOException, InterruptedException;

        /// Adds the ranges that only the peer has written to the out-of-sync blocks.
        void merge(Message.Known peer) throws IOException;

        /// Marks a disk that ends at an offset on the peer as out of sync from there on. A pair marks all of it: its
        /// secondary grows first, so another program has grown this disk, and may have modified it too.
        void markOutOfSync(String disk, long offset) throws IOException;

        /// Returns the names of this node's unproven disks.
        Set<String> unprovenDisks();

        /// Returns whether a disk of this node has all the data of the peer's. It may block for hours.
        boolean hasAllDataOf(String disk, LinkProtocol.PieceReader peer) throws IOException, InterruptedException;
    }

    private final Duration ioTimeout;
    private final Host host;

    /// The links by the name of the member; a pair's has the name [Member#PEER].
    private final Map<String, PeerLink> links = new ConcurrentHashMap<>();

    /// The heartbeats by session. One that could not begin is empty.
    private final Map<Nonce, Optional<Heartbeat>> heartbeats = new ConcurrentHashMap<>();

    private volatile @Nullable ReturnPathProbe probe;

    public PeerConnection(Duration ioTimeout, Host host) {
        this.ioTimeout = ioTimeout;
        this.host = host;
    }

    /// Returns the peer of a pair; empty if none has been named.
    public Optional<Peer> peer() {
        return peer(Member.PEER);
    }

    /// Returns the addresses of a member.
    public Optional<Peer> peer(String member) {
        return Optional.ofNullable(links.get(member)).map(PeerLink::peer);
    }

    @Override
    public Peer require(String member) throws BlockException {
        return peer(member)
                .orElseThrow(() -> new BlockException(BlockException.Kind.GONE, member + " is no longer a member"));
    }

    /// Sends the later requests of a pair to another peer.
    public void pointAt(Peer peer) {
        // A join in progress may be using the link.
        if (peer().equals(Optional.of(peer))) {
            return;
        }
        PeerLink before = links.put(Member.PEER, new PeerLink(peer, ioTimeout, host));
        if (before != null) {
            before.close();
        }
    }

    /// Keeps a link to each of these members, and to no other node. Only the actor's thread calls this.
    public void pointAt(Map<String, Peer> members) {
        for (Map.Entry<String, PeerLink> link : Map.copyOf(links).entrySet()) {
            if (!link.getValue().peer().equals(members.get(link.getKey()))) {
                links.remove(link.getKey());
                link.getValue().close();
            }
        }
        members.forEach((name, peer) -> links.computeIfAbsent(name, _ -> new PeerLink(peer, ioTimeout, host)));
    }

    /// Sends a request in the background, and posts the outcome.
    public void send(long call, String member, Message.Request request) {
        Thread.ofVirtual().name("colo-send-" + call).start(() -> host.post(exchange(call, member, request)));
    }

    private Event exchange(long call, String member, Message.Request request) {
        try {
            Message.Reply reply = link(member).ask(request);
            if (request instanceof Message.Query query && query.joining()) {
                host.prepareJoin(member);
            }
            return new Event.Replied(call, reply);
        } catch (QmpException e) {
            return new Event.Refused(call, LinkProtocol.refusal(e.description()));
        } catch (IOException | InterruptedException | RuntimeException | Error e) {
            return new Event.Unreachable(call, Objects.requireNonNullElse(e.getMessage(), e.toString()));
        }
    }

    /// Runs a command on a member.
    public JsonNode execute(String member, LinkProtocol.Call call) throws IOException, InterruptedException {
        return link(member).execute(call);
    }

    /// Lets the peer connect to this node before a switchover, so that the clients do not wait for that.
    ///
    /// @throws QmpException if the peer cannot connect, so that it could not replicate to this node
    public void announceSwitchover(String member) throws QmpException, InterruptedException {
        try {
            link(member).announceSwitchover();
        } catch (IOException e) {
            throw new QmpException(
                    "cannot switch over: the secondary did not connect to this node (%s); allow connections in both directions"
                            .formatted(e.getMessage()));
        }
    }

    /// Opens the connections for the next join of a member.
    public void connectAhead(String member) throws IOException, InterruptedException {
        link(member).connectAhead();
    }

    /// Returns the size of one of the peer's disks.
    public long diskSize(String disk) throws IOException, InterruptedException {
        return link(Member.PEER).diskSize(disk, 0);
    }

    /// Returns the largest size up to `bytes` that a disk can have on every peer that answers.
    public long fittingSize(String disk, long bytes) throws InterruptedException {
        long fitting = bytes;
        for (PeerLink link : links.values()) {
            long there = bytes;
            try {
                there = link.diskSize(disk, 0);
                link.prepareGrowth(disk, bytes);
            } catch (IOException _) {
                fitting = Math.min(fitting, there);
            }
        }
        return fitting;
    }

    /// Lets the next resync overwrite the disks of each peer that answers now, unless it restarts first.
    public void giveUpData() throws InterruptedException {
        for (PeerLink link : links.values()) {
            try {
                link.giveUpData();
            } catch (IOException _) {
                // The operator's consent does not cover a disk that nobody has seen.
            }
        }
    }

    /// Has members zero the range that a disk is to gain, while the clients are served.
    public void prepareGrowth(Collection<String> members, String disk, long bytes)
            throws IOException, InterruptedException {
        for (String member : members) {
            link(member).prepareGrowth(disk, bytes);
        }
    }

    private PeerLink link(String member) throws IOException {
        PeerLink current = links.get(member);
        if (current == null) {
            throw new IOException("there is no peer");
        }
        return current;
    }

    /// Sends the heartbeats of these sessions from now on, and of no other. Only the actor's thread calls this.
    ///
    /// @param sessions the name of each session's member
    /// @param intervalNanos the interval for a member that runs on a host
    public void beat(Map<Nonce, String> sessions, ToLongFunction<String> intervalNanos) {
        heartbeats.entrySet().removeIf(entry -> {
            boolean ended = !sessions.containsKey(entry.getKey());
            entry.getValue().filter(_ -> ended).ifPresent(Heartbeat::close);
            return ended;
        });
        sessions.forEach((session, member) ->
                heartbeats.computeIfAbsent(session, _ -> begin(session, member, intervalNanos.applyAsLong(member))));
    }

    private Optional<Heartbeat> begin(Nonce session, String member, long intervalNanos) {
        Optional<Heartbeat> heartbeat = Optional.ofNullable(links.get(member)).map(PeerLink::takeHeartbeat);
        heartbeat.ifPresentOrElse(
                it -> it.begin(session, intervalNanos),
                () -> host.post(new Event.LinkLost(Optional.of(session), PeerLink.REPLACED)));
        return heartbeat;
    }

    /// Tests from now on whether the primary of a session can be reached, or ends the tests. It does nothing on a node
    /// that has no peer address. Only the actor's thread calls this.
    public void watchPrimary(@Nullable Nonce session) {
        ReturnPathProbe current = probe;
        if (current != null && !current.session().equals(session)) {
            current.close();
            probe = null;
        }
        PeerLink toPrimary = links.get(Member.PEER);
        if (probe == null && session != null && toPrimary != null) {
            probe = new ReturnPathProbe(toPrimary, session, host::post);
        }
    }

    /// Closes the connections. The actor has stopped.
    @Override
    public void close() {
        beat(Map.of(), _ -> 0);
        watchPrimary(null);
        links.values().forEach(PeerLink::close);
    }
}
