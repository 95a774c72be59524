package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.resync.SessionBurst;
import dev.lockstep.colo.tracking.AttachedPeer;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Gives checksums to the blocks that have none, as after an upgrade, by verifying those ranges in the background.
///
/// A primary makes one pass whenever other sessions have come into sync. It stores no position, because the members
/// know which blocks are left. Not thread-safe.
final class ChecksumBackfill {
    /// The interval at which the sessions are examined. That needs no I/O.
    static final Duration POLL_INTERVAL = Duration.ofSeconds(3);

    /// The share of the host's time for the first step of a pass, which usually finds nothing to do.
    private static final Duration QUERY_PAUSE = Duration.ofMillis(50);

    private static final Duration RETRY_PAUSE = Duration.ofSeconds(30);

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private final PairDevice pair;
    private final Verifier verifier;
    private final String name;
    private final BackfillRate rate;

    /// The peers with which the present pass has begun; null before the first.
    private @Nullable List<AttachedPeer> peers;

    private long offset;
    private long differingBytes;

    /// Whether a member lacks the checksum at [#offset].
    private boolean hasWork;

    ChecksumBackfill(PairDevice pair, Verifier verifier, String name, BackfillRate rate) {
        this.pair = pair;
        this.verifier = verifier;
        this.name = name;
        this.rate = rate;
    }

    /// Runs a step if there is one, and returns the pause before the next call. A resync comes first.
    Duration step() {
        List<AttachedPeer> inSync = pair.peersInSync();
        if (!verifier.isMajority(inSync)
                || inSync.size() < pair.peers().size()
                || SessionBurst.SHARED.isRecent(System.nanoTime())) {
            return POLL_INTERVAL;
        }
        if (!inSync.equals(peers)) {
            peers = inSync;
            offset = 0;
            differingBytes = 0;
            hasWork = false;
            return rate.reserve(QUERY_PAUSE);
        }
        try {
            if (hasWork) {
                verify();
            }
            offset = offset < pair.size() ? verifier.nextUnchecked(offset) : offset;
        } catch (BlockException e) {
            LOG.debug("{}: the missing checksums are computed later: {}", name, e.getMessage());
            return RETRY_PAUSE;
        }
        hasWork = offset < pair.size();
        if (!hasWork && differingBytes > 0) {
            verifier.reportDifference(differingBytes);
            differingBytes = 0;
        }
        return hasWork ? rate.reserve(rate.stepTime()) : POLL_INTERVAL;
    }

    private void verify() throws BlockException {
        VerifyStep step = verifier.backfill(offset, rate.stepBytes());
        if (step.differingBytes() > 0) {
            differingBytes += step.differingBytes();
            verifier.noteDifference(differingBytes);
        }
        offset = step.verified().endBytes();
        hasWork = false;
    }
}
