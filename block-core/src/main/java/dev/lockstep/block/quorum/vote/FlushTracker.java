package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.quorum.state.RegionSet;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.locks.Condition;
import java.util.function.UnaryOperator;
import org.jspecify.annotations.Nullable;

/// Tracks each child's unflushed writes, and records them as missed if it may have lost them. Thread-safe, under the
/// lock of the [Ledger].
public final class FlushTracker {
    private static final int UNFLUSHED_RUNS_MAX = 512;

    /// A call that has timed out may still fail, and its error then reaches no caller.
    private static final Set<Kind> LOSSES = Set.of(Kind.IO, Kind.NO_SPACE, Kind.TIMEOUT);

    private final Ledger ledger;
    private final Condition flushEnded;
    private final AtomicLong losses = new AtomicLong();
    private boolean hasLostWrites;

    FlushTracker(Ledger ledger, Condition flushEnded) {
        this.ledger = ledger;
        this.flushEnded = flushEnded;
    }

    /// Counts the times that a child may have lost its unflushed writes.
    public long losses() {
        return losses.get();
    }

    /// Records a write that is not durable yet. The caller holds the ledger's lock.
    void addWrite(Voter voter, long first, long end) {
        RegionSet unflushed = voter.unflushed.getFirst();
        unflushed.add(first, end);
        if (unflushed.exact().runCount() > UNFLUSHED_RUNS_MAX) {
            unflushed.widen(ledger.size(), UnaryOperator.identity());
        }
    }

    /// Records that a child has zeroes from an offset to the disk's new end, which are not durable yet. The caller
    /// holds the ledger's lock.
    ///
    /// @param lossesBefore the value of [#losses] before the zeroes were sent
    public void addGrowth(Voter voter, long first, long lossesBefore) {
        if (voter.lostAt > lossesBefore) {
            ledger.miss(voter, RangeSet.of(first, ledger.size()));
        } else if (ledger.voters().size() > 1) {
            addWrite(voter, first, ledger.size());
        }
    }

    /// Returns the writes that a flush of a child is about to cover, for [#endFlush].
    public RangeSet beginFlush(Voter voter) {
        return ledger.query(() -> {
            voter.unflushed.addFirst(new RegionSet());
            return voter.unflushed.get(1);
        });
    }

    /// Returns an empty set for [#endFlush]. A durable write covers no earlier write, but can report the loss of all.
    RangeSet beginDurableWrite(Voter voter) {
        return ledger.query(() -> {
            voter.unflushed.addLast(new RegionSet());
            return voter.unflushed.getLast();
        });
    }

    /// Records the failure, if any, of a flush or a durable write. Returns whether it may report a lost cache.
    public boolean noteSync(Voter voter, @Nullable BlockException error) {
        boolean isLoss = error != null && LOSSES.contains(error.kind());
        if (isLoss && !voter.hasStaleCache) {
            ledger.update(() -> voter.hasStaleCache = true);
        }
        return isLoss;
    }

    /// Records the result of a flush.
    ///
    /// @return false if it has failed, and no other child is current in one of its writes
    public boolean endFlush(Voter voter, RangeSet covered, boolean succeeded) {
        return ledger.query(() -> {
            boolean isSafe = succeeded || loseUnflushed(voter);
            voter.unflushed.remove(covered);
            flushEnded.signalAll();
            hasLostWrites |= !isSafe;
            return isSafe;
        });
    }

    /// Waits until the results of a child's flushes in flight are recorded.
    void awaitFlushes(Voter voter) {
        boolean _ = ledger.query(() -> {
            List<RegionSet> running = new ArrayList<>(voter.unflushed.subList(1, voter.unflushed.size()));
            while (running.stream().anyMatch(voter.unflushed::contains)) {
                flushEnded.awaitUninterruptibly();
            }
            return true;
        });
    }

    /// Records that a child is opened again, and may have lost its unflushed writes.
    public void reopen(Voter voter) {
        ledger.update(() -> {
            hasLostWrites |= !loseUnflushed(voter);
            voter.unflushed.getFirst().clear();
        });
    }

    /// Returns whether the only copy of an unflushed write may have been lost since the last call.
    boolean pollLostWrites() {
        return ledger.query(() -> {
            boolean found = hasLostWrites;
            hasLostWrites = false;
            return found;
        });
    }

    /// Turns unflushed writes into missed ones, and returns whether that was possible for all.
    private boolean loseUnflushed(Voter voter) {
        voter.setbacks++;
        RangeSet lost = new RangeSet();
        voter.unflushed.forEach(lost::addAll);
        voter.unflushed.forEach(RangeSet::clear);
        voter.lostAt = ledger.voters().size() > 1 ? losses.incrementAndGet() : 0;
        if (!lost.isEmpty()) {
            ledger.miss(voter, lost);
            ledger.diverge();
            boolean _ = ledger.bitmaps.markChange(lost.without(voter.missed));
            if (ledger.checks.isEnabled()) {
                // Where the child stays current, the checksums may be those of writes that no child has any more.
                ledger.checks.uncheck(lost.without(voter.missed));
            }
        }
        voter.unflushed.set(0, RegionSet.copyOf(lost.without(voter.missed)));
        return voter.unflushed.getFirst().isEmpty();
    }
}
