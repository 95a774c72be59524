package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.integrity.BlockChecksums;
import dev.lockstep.colo.integrity.ScrubDevice;
import dev.lockstep.colo.link.HostLink;
import dev.lockstep.colo.link.MemberAddresses;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.resync.ResyncTask;
import dev.lockstep.colo.resync.SessionBurst;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.time.Duration;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.BiPredicate;
import java.util.function.Consumer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The sessions of a primary: for each, the connection to the secondary's disk, its node in the graph, and its resync.
/// Thread-safe.
///
/// An event about a session is posted only while its peer is attached, under the lock that detaches it, so a session
/// that has ended reports nothing.
final class PeerSessions {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(5);

    private final PairDevice pair;
    private final PairNodes nodes;
    private final MemberAddresses addresses;
    private final PrimaryExecutor.Settings settings;
    private final Consumer<Event> post;

    /// Guards `wanted`, every change of `resyncs`, and the attaching and detaching of peers.
    private final ReentrantLock lock = new ReentrantLock();

    /// The sessions that are attached or are to be, each with the name of its member.
    private final Map<Nonce, String> wanted = new HashMap<>();

    /// The members whose last session has ended for lack of space. Guarded by `lock`.
    private final Set<String> full = new HashSet<>();

    private final Map<Nonce, ResyncTask> resyncs = new ConcurrentHashMap<>();

    PeerSessions(
            PairDevice pair,
            PairNodes nodes,
            MemberAddresses addresses,
            PrimaryExecutor.Settings settings,
            Consumer<Event> post) {
        this.pair = pair;
        this.nodes = nodes;
        this.addresses = addresses;
        this.settings = settings;
        this.post = post;
    }

    /// Returns the peer of a session, if it is attached.
    private Optional<AttachedPeer> peer(Nonce session) {
        return pair.peers().stream().filter(it -> it.session.equals(session)).findAny();
    }

    /// Announces a session that [#attach] is about to open, and ends the member's previous one. It does not block.
    void expect(Nonce session, String member) {
        locked(() -> {
            end((_, name) -> name.equals(member), "the secondary has a new session");
            wanted.put(session, member);
        });
    }

    /// Connects to the disk of a session's secondary, and replicates all further writes to it.
    AttachedPeer attach(Nonce session, String member) throws BlockException {
        RemoteDevice device = connect(session, member);
        lock.lock();
        try {
            if (wanted.containsKey(session) && device.failure() == null && device.size() >= pair.size()) {
                AttachedPeer peer = new AttachedPeer(session, member, nodes.attach(member, device));
                peer.lackedSpace = full.remove(member);
                peer.exports = suffix -> RemoteDevice.open(options(peer.member, session + suffix));
                pair.attach(peer);
                return peer;
            }
        } finally {
            lock.unlock();
        }
        device.close();
        throw new BlockException(
                Kind.GONE,
                device.size() >= pair.size()
                        ? "the session ended before the secondary's disk was attached"
                        : "%s has %d bytes, and this disk has %d"
                                .formatted(device.description(), device.size(), pair.size()));
    }

    private RemoteDevice connect(Nonce session, String member) throws BlockException {
        SessionBurst.SHARED.attaching(System.nanoTime());
        try {
            return HostLink.inTurn(
                    addresses.require(member),
                    () -> RemoteDevice.open(options(member, session.toString()), cause -> lost(session, cause)));
        } finally {
            SessionBurst.SHARED.attached(System.nanoTime());
        }
    }

    private RemoteOptions options(String member, String export) throws BlockException {
        return addresses.require(member).options(export).withDeadlines(CONNECT_TIMEOUT, settings.ioTimeout());
    }

    /// Gives the peer of a converted pair its member name. It does not block.
    void rename(AttachedPeer peer, String member) {
        if (peer.member.equals(member)) {
            return;
        }
        locked(() -> {
            if (wanted.replace(peer.session, member) != null) {
                peer.member = member;
                nodes.relink(member, peer.gate);
            }
        });
    }

    /// Fails a session's peer and posts that, unless the session has ended.
    void lost(Nonce session, BlockException cause) {
        locked(() -> peer(session).filter(_ -> wanted.containsKey(session)).ifPresent(peer -> {
            boolean _ = peer.lose(cause);
            if (cause.kind() == Kind.NO_SPACE) {
                full.add(peer.member);
            }
            post.accept(new Event.RemoteFailed(Optional.of(session), reason(cause)));
        }));
    }

    /// Ends one session, or all if none is given. It does not block.
    void end(Optional<Nonce> session, String reason) {
        locked(() -> end((each, _) -> session.isEmpty() || session.get().equals(each), reason));
    }

    private void end(BiPredicate<Nonce, String> selected, String reason) {
        for (Gate remote : detach(selected, reason)) {
            Thread.ofVirtual().name("colo-release").start(() -> nodes.detach(remote));
        }
    }

    /// Ends all sessions, and returns when their connections are closed.
    void close(String reason) {
        List<Gate> remotes = new ArrayList<>();
        locked(() -> remotes.addAll(detach((_, _) -> true, reason)));
        remotes.forEach(nodes::detach);
    }

    /// Fails and detaches the peers of some sessions, and returns their gates, which are still open. The lock is held.
    private List<Gate> detach(BiPredicate<Nonce, String> selected, String reason) {
        wanted.entrySet().removeIf(entry -> selected.test(entry.getKey(), entry.getValue()));
        List<Gate> remotes = new ArrayList<>();
        for (AttachedPeer peer : pair.peers()) {
            if (!wanted.containsKey(peer.session)) {
                Optional.ofNullable(resyncs.remove(peer.session)).ifPresent(resync -> resync.cancel(reason));
                boolean _ = peer.lose(new BlockException(Kind.GONE, reason));
                pair.detach(peer);
                nodes.unlink(peer.gate);
                remotes.add(peer.gate);
            }
        }
        applyResyncRate();
        return remotes;
    }

    /// Starts the resync of a session's peer, if it is attached.
    ///
    /// @param urgent whether the peer has no complete copy, or the volume serves only after the resync
    void startResync(Nonce session, Optional<BitSet> peerRegions, boolean urgent) {
        locked(() -> peer(session).ifPresent(peer -> {
            peer.wasOutdated = !peer.repairSource;
            ResyncTask resync = new ResyncTask(pair, peer, peerRegions);
            if (settings.rebuildLimit() != null) {
                resync.joinLimit(settings.rebuildLimit());
            }
            resyncs.put(session, resync);
            applyResyncRate();
            Thread.ofVirtual().name("colo-copy").start(() -> {
                if (!urgent && peerRegions.isPresent()) {
                    SessionBurst.SHARED.awaitEnd();
                }
                runResync(peer, resync);
            });
        }));
    }

    private void runResync(AttachedPeer peer, ResyncTask resync) {
        Event end = outcome(peer, resync);
        locked(() -> {
            if (resyncs.remove(peer.session, resync)) {
                applyResyncRate();
                post.accept(end);
            }
        });
    }

    private Event outcome(AttachedPeer peer, ResyncTask resync) {
        Runnable closeChecksums = () -> {};
        try {
            if (pair.outOfSync().tracking().needsChecksums() && resync.prepare()) {
                closeChecksums = openChecksums(peer);
            }
            resync.run();
            return new Event.Copied(peer.session);
        } catch (BlockException | RuntimeException | Error e) {
            return new Event.RemoteFailed(Optional.of(peer.session), "the resync was interrupted: " + reason(e));
        } finally {
            closeChecksums.run();
        }
    }

    /// Opens a peer's checksums if it can. Returns the task that closes them.
    private Runnable openChecksums(AttachedPeer peer) {
        try {
            RemoteDevice device = RemoteDevice.open(options(peer.member, peer.session + BlockChecksums.EXPORT_SUFFIX));
            Gate checksums = new Gate(device);
            peer.setChecksums(checksums);
            return () -> {
                peer.clearChecksums(checksums);
                device.close();
            };
        } catch (BlockException e) {
            LOG.debug("the data is sent without comparing checksums: {}", reason(e));
            return () -> {};
        }
    }

    /// Opens a peer's [ScrubDevice] if it can. Returns the task that closes it.
    Runnable openScrub(AttachedPeer peer) {
        try {
            RemoteDevice device = RemoteDevice.open(options(peer.member, peer.session + ScrubDevice.EXPORT_SUFFIX));
            peer.setScrub(new Gate(device));
            return () -> {
                peer.setScrub(null);
                device.close();
            };
        } catch (BlockException e) {
            LOG.debug("the copy of {} is compared through its page cache: {}", peer.member, reason(e));
            return () -> {};
        }
    }

    /// Divides the present limit among the resyncs that are running.
    void applyResyncRate() {
        locked(() -> {
            long rate = settings.resyncRate().getAsLong();
            resyncs.values().forEach(resync -> resync.limitRate(Math.ceilDiv(rate, resyncs.size())));
        });
    }

    /// Returns the progress of a session's resync, if one is running.
    Optional<Status.SyncProgress> progress(Nonce session) {
        return Optional.ofNullable(resyncs.get(session)).map(ResyncTask::progress);
    }

    /// Returns the progress of all running resyncs together.
    Optional<Status.SyncProgress> progress() {
        return resyncs.values().stream()
                .map(ResyncTask::progress)
                .reduce((one, other) -> new Status.SyncProgress(
                        one.copiedBytes() + other.copiedBytes(),
                        one.totalBytes() + other.totalBytes(),
                        Math.max(one.secondsLeft(), other.secondsLeft())));
    }

    private void locked(Runnable change) {
        lock.lock();
        try {
            change.run();
        } finally {
            lock.unlock();
        }
    }

    static String reason(Throwable e) {
        return Objects.requireNonNullElse(e.getMessage(), e.toString());
    }
}
