package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Ledger;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/// Compares the children in the unchecked ranges, which computes their checksums. It takes half of the time while
/// clients are active. Only the upkeep's thread uses it.
final class Backfill {
    private static final long PAUSE_NANOS_MAX = 500_000_000;

    private final ChildIo io;
    private final Ledger ledger;
    private final Repairer repairer;

    /// The offset at which the present pass continues.
    private long cursor;

    /// What was unchecked when the latest pass began, and still is. Another pass there needs other working children.
    private RangeSet attempted = new RangeSet();

    /// The steps during which a child has failed.
    private final RangeSet interrupted = new RangeSet();

    /// The number of working children when the latest pass began.
    private int workingChildren;

    Backfill(ChildIo io, Repairer repairer) {
        this.io = io;
        this.repairer = repairer;
        ledger = io.ledger;
    }

    /// Continues the pass while a condition holds, and returns whether it has more to do.
    boolean run(BooleanSupplier mayContinue) throws BlockException {
        RangeSet pending = ledger.checks.unchecked();
        attempted = attempted.within(pending);
        int working = ledger.working().size();
        boolean isFutile = cursor == 0 && pending.without(attempted).isEmpty() && working == workingChildren;
        // One child cannot confirm itself.
        boolean isPossible = working > 1 && (!io.checksums.isEnabled() || io.checksums.hasOnlineCopy());
        if (pending.isEmpty() || isFutile || !isPossible) {
            return false;
        }
        if (cursor == 0) {
            attempted = ledger.checks.unchecked();
            workingChildren = working;
        }
        pending.removeAll(damagedBlocks());
        while (pending.intersects(cursor, Long.MAX_VALUE)) {
            if (!mayContinue.getAsBoolean()) {
                return true;
            }
            Run range = pending.next(cursor);
            step(range);
            if (ledger.working().size() < working) {
                retryOnce(RangeSet.of(range.first(), cursor));
                return false;
            }
        }
        cursor = 0;
        repairOutvoted();
        attempted = attempted.within(ledger.checks.unchecked());
        return false;
    }

    private void step(Run range) throws BlockException {
        long began = System.nanoTime();
        long requests = io.requests.sum();
        cursor = repairer.step(range.first(), range.end(), repairer.usual, _ -> {});
        if (io.requests.sum() != requests) {
            LockSupport.parkNanos(Math.min(System.nanoTime() - began, PAUSE_NANOS_MAX));
        }
    }

    /// Leaves a step that has lost a child to another pass. A second loss there may be a sector at which the drive
    /// hangs, and further attempts would stall the clients again and again.
    private void retryOnce(RangeSet step) {
        attempted.removeAll(step.without(interrupted));
        interrupted.addAll(step);
    }

    private RangeSet damagedBlocks() {
        RangeSet blocks = new RangeSet();
        return ledger.query(() -> {
            ledger.working().stream()
                    .flatMap(it -> it.damaged.runs().stream())
                    .map(Comparison::wholePages)
                    .forEach(it -> blocks.add(it.first(), it.end()));
            return blocks;
        });
    }

    /// Repairs by majority where no checksum exists yet, but only if every sector of the disk has one. Otherwise the
    /// children may be images that were written separately, whose mixture would be corrupt.
    private void repairOutvoted() throws BlockException {
        RangeSet unchecked = ledger.checks.unchecked();
        boolean isDue = repairer.usual.repair() == Comparison.Repair.PROVEN
                && io.checksums.isEnabled()
                && unchecked.without(damagedBlocks()).isEmpty();
        if (isDue && repairer.repairAll(unchecked, repairer.usual) == 0) {
            long _ = repairer.repairAll(unchecked, new Comparison.Policy(Comparison.Repair.VOTED, true, null));
        }
    }
}
