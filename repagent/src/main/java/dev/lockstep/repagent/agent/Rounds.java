package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock.Hold;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.repagent.Message.Range;
import dev.lockstep.repagent.Protocol;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The rounds in which the hub reads what is stale. Each finds what was written too fast during the
/// last one. Where that does not become less, the next round reads one [RoundSnapshot] of all disks: so
/// the hub comes to a moment of the machine however fast guests write. Confined to who hears the
/// hub.
final class Rounds {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    /// What old bytes may take on the disk of the host during one round.
    private static final long KEPT_BYTES_MAX = 16L << 30;

    private static final long NEVER = Long.MAX_VALUE;

    private final List<Volume> volumes;
    private final SendQueue outgoing;
    private final BufferStore store;
    private final InstantSource clock;
    private final List<RoundSnapshot> moments = new ArrayList<>();
    private long momentMillis;

    /// What there was to read in the last two rounds.
    private long last = NEVER;

    private long beforeLast = NEVER;

    /// How many clusters of the moments were left when the hub asked last.
    private long leftBefore;

    /// @param store where moments keep old bytes
    Rounds(List<Volume> volumes, SendQueue outgoing, BufferStore store, InstantSource clock) {
        this.volumes = volumes;
        this.outgoing = outgoing;
        this.store = store;
        this.clock = clock;
    }

    /// Begins a round, or goes on with one that had too many ranges.
    ///
    /// @return what the hub is to read
    List<Range> next() {
        endIfBroken();
        long left = moments.stream().mapToLong(moment -> moment.left().count()).sum();
        if (left == leftBefore) {
            // What is left cannot be read.
            end();
        }
        leftBefore = moments.isEmpty() ? 0 : left;
        if (moments.isEmpty()) {
            if (!new HoleSender(outgoing).send(volumes)) {
                // The hub asks again at the next point.
                return List.of();
            }
            long bytes = outgoing.staleBytes();
            boolean shrinks = bytes < last || last < beforeLast;
            beforeLast = last;
            last = bytes == 0 ? NEVER : bytes;
            if (!shrinks) {
                freeze();
            }
        }
        List<Range> ranges = new ArrayList<>();
        volumes.forEach(volume -> addRanges(ranges, volume));
        return ranges;
    }

    private static void addRanges(List<Range> ranges, Volume volume) {
        ClusterBitmap wanted = volume.wanted();
        for (long from = wanted.nextSet(0); from < wanted.size() && ranges.size() < Protocol.RANGES_MAX; ) {
            boolean suspect = volume.suspect.get(from);
            long change = suspect ? volume.suspect.nextClear(from) : volume.suspect.nextSet(from);
            long to = Math.min(wanted.nextClear(from), change);
            long offset = from * Protocol.CLUSTER_BYTES;
            long end = Math.min(volume.size, to * Protocol.CLUSTER_BYTES);
            ranges.add(new Range(
                    volume.id, offset / Protocol.SECTOR_BYTES, (end - offset) / Protocol.SECTOR_BYTES, suspect));
            from = wanted.nextSet(to);
        }
    }

    /// Makes this moment the one that is read. Guests wait until the writes in flight are done.
    private void freeze() {
        ByteBudget budget = new ByteBudget(KEPT_BYTES_MAX, () -> {});
        try {
            for (Volume volume : volumes) {
                moments.add(new RoundSnapshot(volume, store, budget));
            }
        } catch (BlockException e) {
            LOG.warn("guests write faster than the hub reads, and {}", e.getMessage());
            closeMoments();
            return;
        }
        whileQuiet(() -> {
            momentMillis = clock.millis();
            moments.forEach(RoundSnapshot::begin);
        });
    }

    /// Ends a round whose moment was read, or could not be kept.
    void endIfDone() {
        endIfBroken();
        if (!moments.isEmpty() && moments.stream().allMatch(each -> each.left().count() == 0)) {
            outgoing.pointOf(momentMillis);
            end();
        }
    }

    private void endIfBroken() {
        if (moments.stream().anyMatch(RoundSnapshot::isBroken)) {
            end();
        }
    }

    /// Ends the round, whatever is left of it.
    void end() {
        if (!moments.isEmpty()) {
            whileQuiet(() -> moments.forEach(RoundSnapshot::end));
            closeMoments();
        }
    }

    private void closeMoments() {
        for (RoundSnapshot moment : moments) {
            try {
                moment.close();
            } catch (BlockException e) {
                LOG.debug("closing a moment: {}", e.getMessage());
            }
        }
        moments.clear();
    }

    private void whileQuiet(Runnable change) {
        List<Hold> holds = new ArrayList<>();
        try {
            for (Volume volume : volumes) {
                holds.add(volume.ranges.exclusive(0, volume.size));
            }
            outgoing.exclusively(change);
        } finally {
            holds.forEach(Hold::close);
        }
    }
}
