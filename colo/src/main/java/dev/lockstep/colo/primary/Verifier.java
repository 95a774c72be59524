package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.quorum.QuorumEvent;
import dev.lockstep.colo.PairNodes;
import dev.lockstep.colo.Side;
import java.time.Duration;
import java.time.Instant;
import java.util.Collections;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs a primary's verifications, on request and in the background, and reports their results. Thread-safe.
///
/// A background pass repairs nothing, and reads at most 32 MiB/s from each disk. It pauses while no peer is in sync.
final class Verifier {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// The pause of a background pass after each [Verification#SPAN_BYTES] of data.
    private static final Duration SPAN_PAUSE = Duration.ofMillis(500);

    private static final Duration RETRY_PAUSE = Duration.ofSeconds(10);

    /// The longest wait for the first pass. The time of the last one is not stored, so a primary that never lasts a
    /// whole interval would otherwise never verify.
    private static final Duration FIRST_PAUSE = Duration.ofMinutes(10);

    private final PairDevice pair;
    private final String quorum;
    private final Consumer<QuorumEvent> reports;
    private final AtomicReference<Pass> requested = new AtomicReference<>(Pass.NEW);
    private final @Nullable Periodic background;

    /// Used only by the background thread.
    private Pass scheduled = Pass.NEW;

    private volatile Optional<String> voter = Optional.empty();
    private volatile @Nullable VerifyResult last;

    /// A pass over the disk from its start up to an offset.
    private record Pass(long endBytes, long differingBytes) {
        static final Pass NEW = new Pass(0, 0);
    }

    /// @param quorum the name of the device's node
    /// @param interval the pause between background passes; null for none
    Verifier(PairDevice pair, String quorum, @Nullable Duration interval, Consumer<QuorumEvent> reports) {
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

    /// Sets the primary's member name if the copies vote, or none if the primary's copy is taken to be right.
    void setVoter(Optional<String> voter) {
        this.voter = voter;
    }

    /// Returns the result of the last pass that covered the whole disk.
    Optional<VerifyResult> last() {
        return Optional.ofNullable(last);
    }

    /// Compares from an offset on, for about a second. Consecutive calls from offset 0 make up a pass.
    Side.Verified verify(long offset, boolean repair) throws BlockException {
        Side.Verified verified = compare(offset, repair, Integer.MAX_VALUE);
        if (repair && !verified.differing().isEmpty()) {
            for (AttachedPeer peer : pair.peersInSync()) {
                pair.flushWith(peer);
            }
        }
        Pass before = offset == 0 ? Pass.NEW : requested.get();
        if (before.endBytes == offset) {
            requested.set(extend(before, verified, repair));
        }
        return verified;
    }

    private Duration continuePass(Duration interval) {
        try {
            Side.Verified verified = compare(scheduled.endBytes, false, 1);
            long differing = scheduled.differingBytes + unrepairedBytes(verified, false);
            scheduled = extend(scheduled, verified, false);
            if (verified.endBytes() < verified.diskBytes()) {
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
    private Pass extend(Pass pass, Side.Verified verified, boolean repaired) {
        long differing = pass.differingBytes + unrepairedBytes(verified, repaired);
        if (verified.endBytes() < verified.diskBytes()) {
            return new Pass(verified.endBytes(), differing);
        }
        last = new VerifyResult(Instant.now(), differing);
        return Pass.NEW;
    }

    private static long unrepairedBytes(Side.Verified verified, boolean repaired) {
        return repaired
                ? verified.votes().stream()
                        .filter(vote -> !vote.majority())
                        .mapToLong(Side.Vote::length)
                        .sum()
                : verified.differing().stream().mapToLong(Side.Range::length).sum();
    }

    private Side.Verified compare(long offset, boolean repair, int spansMax) throws BlockException {
        Optional<String> self = voter;
        Side.Verified verified = new Verification(pair, self, repair).run(offset, spansMax);
        for (Side.Vote vote : verified.votes()) {
            if (!vote.majority()) {
                reports.accept(new QuorumEvent.Failure(quorum, vote.offset(), vote.length()));
            }
            for (String member : vote.minority()) {
                String node = self.equals(Optional.of(member)) ? PairNodes.LOCAL : PairNodes.remoteName(member);
                reports.accept(new QuorumEvent.ReportBad(
                        QuorumEvent.Operation.READ, null, node, vote.offset(), vote.length()));
            }
        }
        return verified;
    }

    /// Ends the background passes. It does not block.
    void stop() {
        if (background != null) {
            background.stop();
        }
    }
}
