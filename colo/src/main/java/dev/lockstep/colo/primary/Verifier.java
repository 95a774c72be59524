package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.machine.Membership;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs a primary's verifications, on request and in the background, and reports their results. Thread-safe.
///
/// A background pass repairs nothing, and reads at most 32 MiB/s from each disk. It pauses while no peer is in sync.
final class Verifier {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private static final long SPAN_BYTES = 16 << 20;

    /// The pause of a background pass after each [#SPAN_BYTES] of data.
    private static final Duration SPAN_PAUSE = Duration.ofMillis(500);

    private static final Duration RETRY_PAUSE = Duration.ofSeconds(10);

    /// The longest wait for the first pass. The time of the last one is not stored, so a primary that never lasts a
    /// whole interval would otherwise never verify.
    private static final Duration FIRST_PAUSE = Duration.ofMinutes(10);

    private final PairDevice pair;
    private final String quorum;
    private final Consumer<QuorumEvent> reports;
    private final Function<AttachedPeer, Runnable> openChecksums;

    /// The edge of the repairs to the primary's disk, which must end before the node takes another role.
    private final Gate repairs;

    /// Admits one step at a time, because a peer has one connection for checksums.
    private final Semaphore stepping = new Semaphore(1, true);

    private final AtomicReference<Pass> requested = new AtomicReference<>(Pass.NEW);
    private final @Nullable Periodic background;

    /// Used only by the background thread.
    private Pass scheduled = Pass.NEW;

    private volatile Optional<Membership> membership = Optional.empty();
    private volatile @Nullable VerifyResult last;
    private volatile @Nullable JournalledVerification journalled;

    /// A pass over the disk from its start up to an offset.
    private record Pass(long endBytes, long differingBytes) {
        static final Pass NEW = new Pass(0, 0);
    }

    /// @param quorum the name of the device's node
    /// @param interval the pause between background passes; null for none
    /// @param openChecksums opens a peer's checksums, and returns the task that closes them
    Verifier(
            PairDevice pair,
            String quorum,
            @Nullable Duration interval,
            Function<AttachedPeer, Runnable> openChecksums,
            Consumer<QuorumEvent> reports) {
        this.openChecksums = openChecksums;
        this.repairs = new Gate(pair.localCopy.repairs);
        this.pair = pair;
        this.quorum = quorum;
        this.reports = reports;
        background = interval == null
                ? null
                : new Periodic("colo-verify", shorter(interval, FIRST_PAUSE), () -> continuePass(interval));
    }

    private static Duration shorter(Duration one, Duration other) {
        return Collections.min(List.of(one, other));
    }

    /// Includes the members' snapshots, if the volume has had any.
    void includeSnapshots(JournalledVerification verification) {
        journalled = verification;
    }

    /// Sets the membership record; none for a pair.
    void setMembership(Optional<Membership> membership) {
        this.membership = membership;
    }

    /// Returns the result of the last pass that covered the whole disk.
    Optional<VerifyResult> last() {
        return Optional.ofNullable(last);
    }

    /// Runs one step. Consecutive steps from offset 0 make up a pass.
    VerifyStep verify(VerifyRequest request) throws BlockException {
        JournalledVerification extended = journalled;
        Optional<Membership> alone = membership.filter(it -> it.members().size() == 1);
        if (request.isScrub() && extended != null && alone.isPresent()) {
            return extended.runAlone(alone.get().primary(), request.offset(), pair.size());
        }
        VerifyStep step = compare(request);
        Pass before = request.offset() == 0 ? Pass.NEW : requested.get();
        if (before.endBytes == request.offset()) {
            requested.set(extend(before, step));
        }
        return step;
    }

    private Duration continuePass(Duration interval) {
        try {
            VerifyStep step =
                    compare(new VerifyRequest(scheduled.endBytes, false, false, Optional.empty(), SPAN_BYTES));
            long differing = scheduled.differingBytes + step.differingBytes();
            scheduled = extend(scheduled, step);
            if (step.verified().endBytes() < step.verified().diskBytes()) {
                return SPAN_PAUSE;
            }
            if (differing > 0) {
                LOG.warn(
                        "{}: the copies differ in {} bytes; run `lockstep colo verify` to list the ranges",
                        quorum,
                        differing);
            }
            return interval;
        } catch (BlockException e) {
            LOG.debug("the background verification is paused: {}", e.getMessage());
            return shorter(interval, RETRY_PAUSE);
        }
    }

    /// Adds a result to a pass. A complete pass is published, and a new one is returned.
    private Pass extend(Pass pass, VerifyStep step) {
        Side.Verified verified = step.verified();
        long differing = pass.differingBytes + step.differingBytes();
        if (verified.endBytes() < verified.diskBytes()) {
            return new Pass(verified.endBytes(), differing);
        }
        last = new VerifyResult(Instant.now(), differing);
        return Pass.NEW;
    }

    private VerifyStep compare(VerifyRequest request) throws BlockException {
        Optional<Membership> members = membership;
        Optional<String> self = members.filter(
                        it -> request.alwaysVotes() || it.members().size() > 2)
                .map(Membership::primary);
        List<Runnable> closing = new ArrayList<>();
        stepping.acquireUninterruptibly();
        try {
            List<AttachedPeer> peers = pair.peersInSync();
            Verification verification = new Verification(pair, repairs, peers, self, request);
            members.ifPresent(_ -> peers.forEach(peer -> closing.add(openChecksums.apply(peer))));
            JournalledVerification extended = journalled;
            VerifyStep step =
                    extended != null && members.flatMap(Membership::snapshots).isPresent()
                            ? extended.run(verification, members.get().primary(), peers, request, self.isPresent())
                            : verification.run();
            if (step.repairedBytes() > 0) {
                for (AttachedPeer peer : peers) {
                    pair.flushWith(peer);
                }
            }
            report(step.verified().votes(), self);
            return step;
        } finally {
            closing.forEach(Runnable::run);
            stepping.release();
        }
    }

    private void report(List<Side.Vote> votes, Optional<String> self) {
        for (Side.Vote vote : votes) {
            if (!vote.majority()) {
                reports.accept(new QuorumEvent.Failure(quorum, vote.offset(), vote.length()));
            }
            for (String member : vote.minority()) {
                String node = self.equals(Optional.of(member)) ? PairNodes.LOCAL : PairNodes.remoteName(member);
                reports.accept(new QuorumEvent.ReportBad(
                        QuorumEvent.Operation.READ, null, node, vote.offset(), vote.length()));
            }
        }
    }

    /// Ends the background passes, and waits for a repair that is being written to the primary's disk.
    void stop() {
        repairs.fail(new BlockException(BlockException.Kind.GONE, "this node is no longer the primary"));
        repairs.drain();
        if (background != null) {
            background.stop();
        }
    }
}
