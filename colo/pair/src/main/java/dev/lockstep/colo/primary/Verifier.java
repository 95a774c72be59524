package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.disk.PairNodes;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.machine.Membership;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.scrub.ScrubRecord.Pass;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs the steps of a primary's verifications, and reports their results. Thread-safe.
final class Verifier {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final PairDevice pair;
    private final String quorum;
    private final Consumer<QuorumEvent> reports;
    private final Function<AttachedPeer, Runnable> openScrub;

    /// The edge of the repairs to the primary's disk, which must end before the node takes another role.
    private final Gate repairs;

    /// An edge like [#repairs] whose writes save before-images.
    private final Gate journalledRepairs;

    /// Admits one step at a time, because a peer has one connection for checksums.
    private final Semaphore stepping = new Semaphore(1, true);

    private final AtomicReference<Pass> requested = new AtomicReference<>(Pass.NEW);

    private volatile Optional<Membership> membership = Optional.empty();
    private volatile @Nullable VerifyResult last;
    private volatile @Nullable JournalledVerification journalled;

    /// @param quorum the name of the device's node
    /// @param openScrub opens a peer's `ScrubDevice`, and returns the task that closes it
    Verifier(
            PairDevice pair, String quorum, Function<AttachedPeer, Runnable> openScrub, Consumer<QuorumEvent> reports) {
        this.openScrub = openScrub;
        this.repairs = new Gate(pair.localCopy.repairs);
        this.journalledRepairs = new Gate(pair.localCopy.gate);
        this.pair = pair;
        this.quorum = quorum;
        this.reports = reports;
    }

    /// Includes the members' snapshots, if the volume has had any.
    void includeSnapshots(JournalledVerification verification) {
        journalled = verification;
    }

    /// Sets the membership record; none for a pair.
    void setMembership(Optional<Membership> membership) {
        this.membership = membership;
    }

    /// Returns the result of the last pass that covered the whole disk, or a difference that has been found since.
    Optional<VerifyResult> last() {
        return Optional.ofNullable(last);
    }

    /// Runs one step. Consecutive steps from offset 0 make up a pass.
    VerifyStep verify(VerifyRequest request) throws BlockException {
        VerifyStep step = compare(request);
        Pass before = request.offset() == 0 ? Pass.NEW : requested.get();
        if (before.endBytes() == request.offset()) {
            requested.set(extend(before, step));
        }
        return step;
    }

    /// Adds a result to a pass. A complete pass is published, and a new one is returned.
    private Pass extend(Pass pass, VerifyStep step) {
        Side.Verified verified = step.verified();
        Pass extended = pass.plus(verified.endBytes(), step.repairedBytes(), step.differingBytes(), List.of());
        if (verified.endBytes() < verified.diskBytes()) {
            return extended;
        }
        last = new VerifyResult(Instant.now(), extended.differingBytes());
        return Pass.NEW;
    }

    /// Whether the primary and some peers are more than half of the members. Only their agreement creates checksums,
    /// because a checksum of damaged data would later overrule the absent copies.
    boolean isMajority(List<AttachedPeer> peers) {
        return 2 * (peers.size() + 1) > memberCount();
    }

    int memberCount() {
        return membership.map(it -> it.members().size()).orElse(2);
    }

    /// Returns the first offset from `offset` on at which a member in sync lacks a checksum; at least the disk's size
    /// if there is none.
    ///
    /// @throws BlockException also if a member's `ScrubDevice` cannot be opened
    long nextUnchecked(long offset) throws BlockException {
        return withPeers(peers -> {
            if (peers.stream().anyMatch(peer -> peer.scrub() == null)) {
                throw new BlockException(BlockException.Kind.INVALID, "the checksums of a member are unavailable");
            }
            return MissingChecksums.query(pair, peers, offset, memberCount()).first();
        });
    }

    /// Runs a step of the [ChecksumBackfill].
    VerifyStep backfill(long offset, long dataBytesMax) throws BlockException {
        return compare(new VerifyRequest(offset, true, Voters.UNCHECKED, Optional.empty(), dataBytesMax));
    }

    /// Publishes that a pass of the [ChecksumBackfill] has ended with ranges that it could not decide.
    void reportDifference(long bytes) {
        LOG.warn(
                "{}: {} bytes get no checksums, because the copies differ there; verify the volume to list the ranges",
                quorum,
                bytes);
        if (membership.isPresent()) {
            last = new VerifyResult(Instant.now(), bytes);
        }
    }

    /// Publishes what an unfinished pass of a pair's [ChecksumBackfill] has left different, because the rest can take
    /// hours. Members wait for its end, at which a cluster starts a scrub. A larger difference stays.
    void noteDifference(long bytes) {
        if (membership.isEmpty()
                && bytes > last().map(VerifyResult::differingBytes).orElse(0L)) {
            last = new VerifyResult(Instant.now(), bytes);
        }
    }

    /// Work with the peers that are in sync, whose `ScrubDevice` is open.
    private interface PeerWork<T> {
        T run(List<AttachedPeer> peers) throws BlockException;
    }

    private <T> T withPeers(PeerWork<T> work) throws BlockException {
        List<Runnable> closing = new ArrayList<>();
        stepping.acquireUninterruptibly();
        try {
            List<AttachedPeer> peers = pair.peersInSync();
            peers.forEach(peer -> closing.add(openScrub.apply(peer)));
            return work.run(peers);
        } finally {
            closing.forEach(Runnable::run);
            stepping.release();
        }
    }

    /// Runs a step that belongs to no requested pass.
    VerifyStep compare(VerifyRequest request) throws BlockException {
        return withPeers(peers -> compare(request, peers));
    }

    private VerifyStep compare(VerifyRequest request, List<AttachedPeer> peers) throws BlockException {
        Optional<Membership> members = membership;
        Optional<String> self = members.map(Membership::primary);
        boolean isMajority = isMajority(peers);
        if ((peers.isEmpty() && !isMajority && request.voters() != Voters.NONE) || request.offset() < 0) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "cannot compare the disks: this needs "
                            + (self.isEmpty() ? "a running pair" : "another member that is in sync"));
        }
        MissingChecksums missing = isMajority
                ? MissingChecksums.query(pair, peers, request.offset(), memberCount())
                : new MissingChecksums();
        Verification verification = new Verification(pair, repairs, peers, self, request, missing);
        JournalledVerification extended = journalled;
        VerifyStep step =
                extended != null && members.flatMap(Membership::snapshots).isPresent()
                        ? extended.run(verification, self.orElseThrow(), peers, request, journalledRepairs)
                        : run(verification, peers);
        if (step.repairedBytes() > 0) {
            for (AttachedPeer peer : peers) {
                pair.flushWith(peer);
            }
        }
        report(step.verified().votes(), self);
        return step;
    }

    /// Keeps the damage out of a pair's checkpoint, unless the peer's exports for that cannot be opened.
    private VerifyStep run(Verification verification, List<AttachedPeer> peers) throws BlockException {
        if (membership.isPresent() || peers.stream().anyMatch(peer -> peer.scrub() == null)) {
            return verification.run();
        }
        try (PeerRepairs targets = new PeerRepairs(pair.localCopy)) {
            return verification.run(Long.MAX_VALUE, targets);
        }
    }

    private void report(List<Side.Vote> votes, Optional<String> self) {
        for (Side.Vote vote : votes) {
            if (!vote.majority()) {
                reports.accept(new QuorumEvent.Failure(quorum, vote.offset(), vote.length()));
            }
            for (String member : vote.minority()) {
                String node = member.equals(self.orElse(Verification.PRIMARY))
                        ? PairNodes.LOCAL
                        : PairNodes.remoteName(self.isEmpty() ? Member.PEER : member);
                reports.accept(new QuorumEvent.ReportBad(
                        QuorumEvent.Operation.READ, null, node, vote.offset(), vote.length()));
            }
        }
    }

    /// Rejects further repairs, and waits for a repair that is being written to the primary's disk.
    void stop() {
        for (Gate edge : List.of(repairs, journalledRepairs)) {
            edge.fail(new BlockException(BlockException.Kind.GONE, "this node is no longer the primary"));
            edge.drain();
        }
    }
}
