package dev.lockstep.colo.machine;

import java.util.ArrayList;
import java.util.BitSet;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;

/// Simulates the data path of a primary with members: reads, writes, flushes and resyncs, one stage at a time.
final class MemberWorkload {
    /// The block of a flush.
    static final int FLUSH = -1;

    /// The progress of a request on one member.
    enum Outcome {
        PENDING,
        DONE,
        FAILED
    }

    /// A client's write or flush, or a step of a resync, from its issue to its acknowledgement.
    static final class Request {
        final int block;
        final int value;

        /// When a client issued the request, in the order of [World#id]; 0 for a step of a resync.
        final long issued;

        final Map<SimulatedSession, Outcome> remote = new HashMap<>();
        boolean local;

        /// Whether the request is a write with FUA, which each disk follows with a sync.
        boolean durable;

        /// Whether the primary's cache has such a write.
        boolean cached;

        /// Whether the primary's sync of such a write has failed.
        boolean failed;

        /// Whether a repair has replaced the block on the primary while the write was held.
        boolean undone;

        Request(int block, int value, long issued) {
            this.block = block;
            this.value = value;
            this.issued = issued;
            local = isResync();
        }

        boolean isResync() {
            return issued == 0;
        }

        /// Whether a disk has yet to complete or fail the request. A held request is not in flight.
        boolean isInFlight() {
            return !local || remote.containsValue(Outcome.PENDING);
        }
    }

    /// A request in transit to a member. It may be applied at any time until its session is fenced.
    private record Transfer(SimulatedSession session, Request request) {}

    /// Whether resyncs make progress.
    boolean resyncs = true;

    private final MemberWorld world;
    private final List<Transfer> transfers = new ArrayList<>();

    MemberWorkload(MemberWorld world) {
        this.world = world;
    }

    void read(MemberHost host, int block) {
        if (host.admitsRequests()
                && !host.isBusy(block)
                && !host.drive.hangs()
                && !host.up().awaitsComparison()
                && world.mutation.mayRead(host.up(), world.nanos())
                && (world.corruption.enabled ? world.corruption.read(host, block) : isReadable(host, block))) {
            world.trace(() -> "%s reads %d from %d".formatted(host.name, host.disk[block], block));
            world.invariants.read(host);
            world.reverts.serves(host);
        }
    }

    /// Reads a block on a primary without checksums. It rewrites a bad sector from another member, or its disk fails.
    private boolean isReadable(MemberHost host, int block) {
        if (!host.badSectors.get(block)) {
            return true;
        }
        for (SimulatedSession source : host.sessions) {
            MemberHost member = source.member;
            if (source.isOpen()
                    && source.isAdmitted()
                    && !source.stalls()
                    && !member.truncated
                    && !member.badSectors.get(block)
                    && !host.isBusy(block)
                    && host.up().mayRepairFrom(source.id)) {
                world.reach(MemberProbe.BAD_SECTOR_REPAIRED);
                if (!host.up().isInSync(source.id)) {
                    host.sessions.stream()
                            .filter(it -> !it.equals(source))
                            .forEach(it -> it.failAndReport("a range was repaired"));
                }
                host.mark(block);
                if (!host.up().isInSync(source.id)) {
                    host.journal.save(block);
                }
                host.writePastJournal(block, member.disk[block]);
                host.synced[block] = host.disk[block];
                return true;
            }
        }
        host.diskFailed = true;
        host.step(new Event.DiskFailed("a bad sector", /* flush= */ false));
        return false;
    }

    void write(MemberHost host, int block) {
        write(host, block, /* durable= */ false);
    }

    void write(MemberHost host, int block, boolean durable) {
        if (host.admitsWrites() && !host.isBusy(block) && !isClosed(host)) {
            int value = world.value();
            world.reverts.writes(host, value);
            issueWrite(host, block, value).durable = durable;
        }
    }

    Request issueWrite(MemberHost host, int block, int value) {
        if (!host.up().hasMembers()) {
            host.mark(block);
        }
        world.invariants.overwrites(value, host.disk[block]);
        return issue(host, new Request(block, value, world.id()));
    }

    Request issueFlush(MemberHost host) {
        return issue(host, new Request(FLUSH, 0, world.id()));
    }

    void flush(MemberHost host) {
        if (host.admitsRequests() && !host.isBusy(FLUSH) && host.up().isLossRecorded()) {
            var _ = issueFlush(host);
        }
    }

    /// The node of a pair takes no writes after the clean end of its session.
    private static boolean isClosed(MemberHost host) {
        return !host.up().hasMembers() && !host.up().record().orElseThrow().open();
    }

    private Request issue(MemberHost host, Request request) {
        world.trace(() -> "%s issues %s".formatted(host.name, describe(request)));
        host.requests.add(request);
        for (SimulatedSession session : host.sessions) {
            if (session.isOpen()) {
                send(session, request);
            }
        }
        return request;
    }

    private static String describe(Request request) {
        return request.block == FLUSH
                ? "a flush"
                : "the %s of %d to %d"
                        .formatted(request.durable ? "durable write" : "write", request.value, request.block);
    }

    private void send(SimulatedSession session, Request request) {
        request.remote.put(session, Outcome.PENDING);
        transfers.add(new Transfer(session, request));
    }

    /// Takes one random step of a request or a resync of a primary.
    void advance(MemberHost host) {
        if (host.revert != null && world.chance(50) && world.reverts.advance(host)) {
            return;
        }
        if (host.runs() && !host.requests.isEmpty() && world.chance(70)) {
            advance(host, world.any(host.requests));
        } else if (host.runs() && !host.sessions.isEmpty()) {
            resync(world.any(host.sessions));
        }
    }

    /// Delivers one random request to a member.
    void transfer() {
        if (!transfers.isEmpty()) {
            deliver(world.any(transfers));
        }
    }

    /// Takes every step that is possible now, and returns whether there was one.
    boolean advanceAll() {
        boolean advanced = false;
        for (Transfer transfer : List.copyOf(transfers)) {
            advanced |= deliver(transfer);
        }
        for (MemberHost host : world.hosts) {
            advanced |= world.reverts.advance(host);
            for (int index = 0; index < host.requests.size() && host.runs(); index++) {
                advanced |= advance(host, host.requests.get(index));
            }
            for (int index = 0; index < host.sessions.size() && host.runs(); index++) {
                advanced |= resync(host.sessions.get(index));
            }
        }
        return advanced;
    }

    private boolean advance(MemberHost host, Request request) {
        if (!request.local) {
            return applyLocally(host, request);
        }
        Acknowledgement rule = world.mutation.rule(host.up());
        if (request.isInFlight() || request.isResync()) {
            return false;
        }
        if (request.failed || (request.durable && !host.up().isLossRecorded())) {
            return host.requests.remove(request);
        }
        if (rule.holds()) {
            // A held request may time out.
            return !world.faultFree && world.chance(5) && host.requests.remove(request);
        }
        int completed = 0;
        for (SimulatedSession session : host.sessions) {
            if (!rule.sessions().contains(session.id)) {
                continue;
            }
            if (session.isOpen() && !request.remote.containsKey(session)) {
                world.reach(MemberProbe.HELD_REQUEST_SENT_TO_A_NEW_SESSION);
                send(session, request);
                return true;
            }
            completed += request.remote.get(session) == Outcome.DONE ? 1 : 0;
        }
        if (completed < rule.sessions().size()) {
            return false;
        }
        if (request.undone) {
            host.requests.remove(request);
            issue(host, new Request(request.block, request.value, request.issued)).durable = request.durable;
            return true;
        }
        world.trace(() -> "%s acknowledges %s".formatted(host.name, describe(request)));
        host.requests.remove(request);
        host.reportWritten(world);
        world.invariants.acknowledged(host, request);
        world.reverts.acknowledged(host, request);
        return true;
    }

    /// A request that the local disk fails ends with an error.
    private boolean applyLocally(MemberHost host, Request request) {
        if (host.truncated) {
            return host.requests.remove(request);
        }
        if (host.drive.hangs()) {
            return false;
        }
        if (request.cached) {
            request.local = true;
            request.failed = !sync(host, MemberProbe.DURABLE_WRITE_FAILED_ON_THE_PRIMARY);
            return true;
        }
        request.local = request.block == FLUSH ? host.drive.flush() : host.drive.acceptsWrite();
        if (request.block == FLUSH && !request.local) {
            host.requests.remove(request);
        } else if (request.block != FLUSH && request.local) {
            host.mark(request.block);
            host.write(request.block, request.value);
            request.cached = request.durable;
            request.local = !request.durable;
        }
        return request.local || request.cached;
    }

    /// Syncs a disk after a durable write, and returns whether the write succeeds.
    private boolean sync(MemberHost host, MemberProbe failure) {
        if (world.mutation.syncDurableWrite(host)) {
            return true;
        }
        world.reach(failure);
        return false;
    }

    private boolean deliver(Transfer transfer) {
        SimulatedSession session = transfer.session();
        Request request = transfer.request();
        MemberHost member = session.member;
        if (session.stalls()) {
            return false;
        }
        transfers.remove(transfer);
        if (!session.isAdmitted()
                || member.truncated
                || !(request.block == FLUSH ? member.drive.flush() : member.drive.acceptsWrite())) {
            session.failAndReport("the member rejected a request");
            return true;
        }
        world.trace(() -> "%s completes %s".formatted(member.name, describe(request)));
        if (request.block != FLUSH) {
            if (member.up().hasMembers()) {
                member.mark(request.block);
            }
            if (request.isResync()) {
                world.invariants.resyncs(member, request.block, request.value);
            }
            if (!request.isResync() || world.mutation.journalsResyncs()) {
                member.journal.save(request.block);
            }
            member.writePastJournal(request.block, request.value);
        }
        if (request.durable && !sync(member, MemberProbe.DURABLE_WRITE_FAILED_ON_A_SECONDARY)) {
            session.failAndReport("the member's sync failed");
            return true;
        }
        request.remote.replace(session, Outcome.PENDING, Outcome.DONE);
        if (request.isResync()) {
            session.primary.requests.remove(request);
        }
        return true;
    }

    /// Begins a resync of the blocks that either bitmap marks, or of all if one is missing.
    void startResync(SimulatedSession session, Optional<BitSet> peerRegions) {
        BitSet blocks = session.primary.markedRegions();
        // A real resync reads the marks when the writes in flight have ended.
        session.primary.requests.stream()
                .filter(it -> it.block != FLUSH && !it.local)
                .forEach(it -> blocks.set(it.block));
        if (peerRegions.isEmpty() || session.primary.lastSynced.isEmpty()) {
            blocks.set(0, Host.BLOCKS);
        } else {
            blocks.or(peerRegions.get());
        }
        if (blocks.cardinality() < Host.BLOCKS) {
            world.reach(MemberProbe.PARTIAL_RESYNC);
        }
        world.invariants.compares(session.member, blocks);
        session.uncopied = session.isOpen() ? blocks : null;
    }

    /// Compares one block and sends it if it differs. It waits for writes in flight, and passes held ones.
    private boolean resync(SimulatedSession session) {
        MemberHost host = session.primary;
        BitSet uncopied = session.uncopied;
        if (uncopied == null || !resyncs || session.stalls() || host.drive.hangs() || host.truncated) {
            return false;
        }
        int block = uncopied.nextSetBit(0);
        for (Request request : host.requests) {
            if (request.isResync()
                    ? request.remote.containsKey(session)
                    : block >= 0 && request.block == block && request.isInFlight()) {
                return false;
            }
        }
        if (!session.isAdmitted() || session.member.truncated) {
            session.failAndReport("the member rejected a request");
        } else if (block < 0) {
            session.uncopied = null;
            world.post(host, new Event.Copied(session.id));
        } else if (world.corruption.enabled) {
            uncopied.clear(block);
            world.corruption.resync(session, block);
        } else if (isReadable(host, block)) {
            uncopied.clear(block);
            if (host.disk[block] != session.member.disk[block] || session.member.badSectors.get(block)) {
                Request copy = new Request(block, host.disk[block], 0);
                host.requests.add(copy);
                send(session, copy);
            }
        }
        return true;
    }
}
