package dev.lockstep.cluster.simulation.node;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.cluster.simulation.Simulator;
import dev.lockstep.colo.Status;
import dev.lockstep.colo.machine.Acknowledgement;
import dev.lockstep.colo.machine.Action;
import dev.lockstep.colo.machine.Diverged;
import dev.lockstep.colo.machine.Event;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.ReplicaState;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.machine.State;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// The data path of a replica as the primary, until a demotion or a resize. It carries out one request at a time, on
/// the local disk and then on each attached member.
final class PrimaryPath {
    /// How long a resync takes for each block that differs, at most.
    private static final long COPY_NANOS_MAX = 20_000_000;

    /// A resync takes at least a random time up to this.
    private static final long RESYNC_NANOS_MAX = 1_500_000_000;

    /// A member has failed a request.
    static final class PeerFailure extends IOException {
        private static final long serialVersionUID = 1;

        PeerFailure(String reason) {
            super(reason);
        }
    }

    /// The connection to a member's disk.
    static final class Session {
        final Nonce id;
        final String member;
        final SimulatedReplica peer;
        boolean failed;
        Optional<Status.SyncProgress> progress = Optional.empty();

        Session(Nonce id, String member, SimulatedReplica peer) {
            this.id = id;
            this.member = member;
            this.peer = peer;
        }
    }

    /// A period in which the primary serves clients.
    static final class Route {
        final SimulatedReplica replica;
        final PrimaryPath path;

        /// The host and the client group that have the write channel.
        Optional<String> writerHost = Optional.empty();

        Optional<Nonce> writerGroup = Optional.empty();
        boolean forwardedWrites;

        long forwardedReads;

        Route(SimulatedReplica replica, PrimaryPath path) {
            this.replica = replica;
            this.path = path;
        }

        boolean isOpen() {
            return equals(path.route);
        }

        boolean mayWrite(String host) {
            return replica.node()
                    .membership()
                    .map(it -> it.writers().isEmpty() || it.writers().contains(host))
                    .orElse(true);
        }
    }

    interface Request<T> {
        T run() throws IOException;
    }

    interface DiskWork {
        void run(ReplicaDisk disk) throws BlockException;
    }

    /// Null while clients are not served.
    @Nullable
    Route route;

    private final SimulatedReplica replica;
    private final NodeFabric fabric;
    private final List<Session> sessions = new ArrayList<>();
    private boolean guestOpen;
    private boolean watchesWrites = true;
    private boolean busy;
    private boolean closed;

    PrimaryPath(SimulatedReplica replica) {
        this.replica = replica;
        fabric = replica.fabric;
    }

    void close() {
        closed = true;
        route = null;
        endSessions(Optional.empty());
    }

    /// Begins or ends the route after a step.
    void updateRoute() {
        ReplicaState node = replica.node();
        if (closed || node.role() != Role.PRIMARY || node.state() == State.FAILED || node.isReverting()) {
            route = null;
        } else if (route == null
                && node.durableIdentity().isPresent()
                && node.isLossRecorded()
                && node.state() != State.WAITING
                && (node.isIdle() || node.state() != State.DEGRADED)) {
            route = new Route(replica, this);
        }
    }

    void carryOut(Action action) {
        switch (action) {
            case Action.ShutGuest _ -> guestOpen = false;
            case Action.OpenGuest _ -> guestOpen = true;
            case Action.WatchWrites _ -> watchesWrites = true;
            case Action.FailRemote it -> endSessions(it.session());
            case Action.Attach it -> attach(it);
            case Action.StartCopy it ->
                find(it.session()).ifPresent(session -> replica.host.start("resync", () -> resync(session, it)));
            case Action.Flush(long ticket) -> replica.begin(ticket, this::flushAll);
            case Action.Drain it ->
                replica.begin(it.ticket(), () -> {
                    quiesce();
                    flushAll();
                });
            case Action.Quiesce(long ticket) -> replica.begin(ticket, this::quiesce);
            case Action.FlushMembers(long ticket, Set<Nonce> ids) ->
                replica.begin(ticket, () -> {
                    drain();
                    flushMembers(ids);
                });
            default -> throw new IllegalStateException("not an action of a member: " + action);
        }
    }

    private Optional<Session> find(Nonce id) {
        return sessions.stream().filter(it -> it.id.equals(id) && !it.failed).findFirst();
    }

    /// Returns the sessions that have not failed.
    List<Session> attached() {
        return sessions.stream().filter(it -> !it.failed).toList();
    }

    Optional<Status.SyncProgress> progress(Nonce session) {
        return find(session).flatMap(it -> it.progress);
    }

    private void endSessions(Optional<Nonce> id) {
        sessions.stream().filter(it -> id.orElse(it.id).equals(it.id)).forEach(it -> it.failed = true);
        sessions.removeIf(it -> it.failed);
    }

    private void lose(Session session, String reason) {
        if (!session.failed) {
            session.failed = true;
            replica.post(new Event.RemoteFailed(Optional.of(session.id), reason));
        }
    }

    /// Notices that a member which answers heartbeats has closed the connection to its disk.
    void checkTarget(Nonce id) {
        for (Session session : sessions) {
            if (session.id.equals(id) && !session.peer.target.equals(Optional.of(id))) {
                lose(session, "the member has closed the connection");
            }
        }
    }

    private void attach(Action.Attach action) {
        SimulatedReplica peer = replica.peers.find(action.member());
        if (peer != null && !closed) {
            sessions.add(new Session(action.session(), action.member(), peer));
        }
        watchesWrites = true;
        replica.begin(action.ticket(), () -> {
            drain();
            flushMembers(Set.of(action.session()));
        });
    }

    /// Returns when the request in flight has ended.
    void drain() {
        boolean _ = fabric.await(() -> !busy, Time.UNLIMITED);
    }

    private void quiesce() throws IOException {
        boolean _ = fabric.await(() -> !busy || guestOpen, Time.UNLIMITED);
        if (guestOpen) {
            throw new IOException("the guest was opened");
        }
    }

    private void flushAll() throws BlockException {
        replica.disk.flush();
        attached().forEach(session -> change(session, ReplicaDisk::flush));
    }

    private void flushMembers(Set<Nonce> ids) throws IOException {
        replica.disk.flush();
        attached().stream().filter(it -> ids.contains(it.id)).forEach(session -> change(session, ReplicaDisk::flush));
        if (!ids.stream().allMatch(id -> find(id).isPresent())) {
            throw new PeerFailure("a member has failed a flush");
        }
    }

    /// Runs a request on a member's disk. A failure other than a lack of space ends the session.
    <T> T call(Session session, PeerLinks.Work<T> work) throws IOException {
        SimulatedReplica peer = session.peer;
        try {
            return fabric.call(replica.host.name, peer.host, SimulatedReplica.IO_TIMEOUT, () -> session.failed, () -> {
                if (!peer.target.equals(Optional.of(session.id))) {
                    throw new PeerFailure("the member has closed the connection");
                }
                peer.targetRequests++;
                try {
                    return work.run(peer);
                } finally {
                    peer.targetRequests--;
                    fabric.signal();
                }
            });
        } catch (IOException e) {
            if (!isFull(e)) {
                lose(session, String.valueOf(e.getMessage()));
            }
            throw e;
        }
    }

    private static boolean isFull(IOException error) {
        return error instanceof BlockException it && it.kind() == Kind.NO_SPACE;
    }

    /// Changes a member's disk, and ends the session if that fails for any reason.
    void change(Session session, DiskWork work) {
        tryChange(session, work).ifPresent(failure -> lose(session, String.valueOf(failure.getMessage())));
    }

    private Optional<IOException> tryChange(Session session, DiskWork work) {
        try {
            boolean _ = call(session, peer -> {
                work.run(peer.disk);
                return true;
            });
            return Optional.empty();
        } catch (IOException e) {
            return Optional.of(e);
        }
    }

    /// Runs a request when no other is in flight.
    <T> T exclusively(Request<T> request) throws IOException {
        drain();
        if (closed) {
            throw new BlockException(Kind.GONE, "this node is no longer the primary");
        }
        busy = true;
        try {
            return request.run();
        } finally {
            busy = false;
            fabric.signal();
        }
    }

    private void resync(Session session, Action.StartCopy action) throws InterruptedException {
        var random = Simulator.current().random();
        long size = replica.stored.size;
        BitSet blocks = new BitSet();
        Optional<Diverged> own = replica.stored.diverged();
        if (own.isPresent() && action.peerRegions().isPresent()) {
            blocks.or(own.get().regions());
            blocks.or(action.peerRegions().get());
        } else {
            blocks.set(0, (int) Math.ceilDiv(size, Image.BLOCK_BYTES));
        }
        replica.log("resynchronises " + session.member);
        session.progress = Optional.of(new Status.SyncProgress(0, size, 1));
        try {
            Time.sleep(Duration.ofNanos(random.nextLong(action.incomplete() ? RESYNC_NANOS_MAX : COPY_NANOS_MAX)));
            List<Long> differing = exclusively(() -> {
                Map<Long, byte[]> ours = replica.disk.contents(blocks);
                Map<Long, byte[]> theirs = call(session, peer -> peer.disk.contents(blocks));
                return Stream.concat(ours.keySet().stream(), theirs.keySet().stream())
                        .distinct()
                        .filter(it -> !Arrays.equals(
                                ours.getOrDefault(it, Image.ZEROES), theirs.getOrDefault(it, Image.ZEROES)))
                        .toList();
            });
            for (int done = 0; done < differing.size() && !session.failed; done++) {
                session.progress = Optional.of(new Status.SyncProgress(size * done / differing.size(), size, 1));
                Time.sleep(Duration.ofNanos(random.nextLong(COPY_NANOS_MAX)));
                long block = differing.get(done);
                boolean _ = exclusively(() -> {
                    Write write = replica.disk.blockWrite(block, replica.disk.readBlock(block));
                    replica.stored.mark(write.offset(), write.length());
                    change(session, disk -> disk.write(write));
                    return true;
                });
            }
            change(session, ReplicaDisk::flush);
        } catch (IOException e) {
            lose(session, "the resync was interrupted: " + e.getMessage());
        }
        session.progress = Optional.empty();
        if (!session.failed) {
            replica.log("has resynchronised " + session.member);
            replica.post(new Event.Copied(session.id));
        }
    }

    /// Whether a client's read may begin now.
    boolean admitsRead() {
        return !busy && guestOpen && replica.node().mayRead(replica.nanos());
    }

    /// Whether a client's write or flush may begin now.
    boolean admitsChange() {
        Acknowledgement needed = replica.node().acknowledgement();
        return !busy
                && guestOpen
                && !needed.holds()
                && needed.sessions().stream().allMatch(id -> find(id).isPresent());
    }

    /// Carries out a write, or a flush if there is none, and returns whether it is acknowledged. Otherwise the caller
    /// repeats it. The caller has just seen [#admitsChange].
    boolean replicate(Optional<Write> write) throws IOException {
        return exclusively(() -> {
            List<Session> done = write.isPresent() ? writeAll(write.get()) : flushEach();
            Acknowledgement needed = replica.node().acknowledgement();
            boolean acknowledged = !closed
                    && !needed.holds()
                    && done.stream().map(it -> it.id).toList().containsAll(needed.sessions());
            if (acknowledged && watchesWrites) {
                watchesWrites = false;
                replica.post(new Event.Written());
            }
            return acknowledged;
        });
    }

    private List<Session> flushEach() throws BlockException {
        List<Session> before = attached();
        flushAll();
        return before.stream().filter(it -> !it.failed).toList();
    }

    /// Returns the sessions that have stored a write. The volume continues without full disks if enough others have
    /// stored it. Otherwise it is undone, and fails.
    private List<Session> writeAll(Write write) throws IOException {
        Optional<BlockException> localFull = Optional.empty();
        try {
            replica.disk.write(write);
        } catch (BlockException e) {
            if (!isFull(e)) {
                throw e;
            }
            localFull = Optional.of(e);
        }
        List<Session> done = new ArrayList<>();
        List<Session> full = new ArrayList<>();
        for (Session session : attached()) {
            Optional<IOException> failure = tryChange(session, disk -> disk.write(write));
            if (failure.isEmpty() || isFull(failure.get())) {
                (failure.isEmpty() ? done : full).add(session);
            }
        }
        if (localFull.isEmpty() && full.isEmpty()) {
            return done;
        }
        ReplicaState node = replica.node();
        long copies = done.stream().filter(it -> node.isInSync(it.id)).count() + (localFull.isEmpty() ? 1 : 0);
        if (copies < node.membership().orElseThrow().minimum()) {
            int length = (int) write.length();
            Write undo = Write.of(
                    write.offset(),
                    localFull.isPresent()
                            ? replica.disk.read(write.offset(), length)
                            : call(full.getFirst(), peer -> peer.disk.read(write.offset(), length)));
            if (localFull.isEmpty()) {
                replica.disk.write(undo);
            }
            done.forEach(session -> change(session, disk -> disk.write(undo)));
            throw new BlockException(Kind.NO_SPACE, "too few replicas have space for the write");
        }
        full.forEach(session -> lose(session, "its disk is full"));
        if (localFull.isPresent()) {
            replica.post(new Event.DiskFailed(localFull.get().getMessage(), false));
            throw localFull.get();
        }
        return done;
    }

    /// Carries out a write or a flush of a revert.
    void writeAsClient(Optional<Write> write) throws IOException {
        do {
            boolean _ = fabric.await(() -> closed || admitsChange(), Time.UNLIMITED);
        } while (!replicate(write));
    }
}
