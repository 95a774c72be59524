package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.vote.Comparison.PAGE_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Readings;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/// Compares and repairs ranges of a quorum in steps, beside its clients. Thread-safe.
final class Repairer {
    /// How much a repair locks and reads at once. Each step may cost a flush.
    static final int STEP_BYTES = 4 << 20;

    /// A range that is compared at once: a hole in all children, or at most [#STEP_BYTES].
    record Step(long offset, long end, boolean isHole) {}

    /// The policy of reads and of the background work.
    final Comparison.Policy usual;

    private final ChildIo io;
    private final Ledger ledger;
    private final Membership membership;

    Repairer(ChildIo io, Membership membership, Comparison.Policy usual) {
        this.io = io;
        this.membership = membership;
        this.usual = usual;
        ledger = io.ledger;
    }

    /// Returns the length of the first half of a range in whole blocks, or 0 if the range lies within one block.
    static int half(long offset, int length) {
        int half = (int) ((offset + Math.max(PAGE_BYTES, length / 2)) / PAGE_BYTES * PAGE_BYTES - offset);
        return half < length ? half : 0;
    }

    /// Compares and repairs the start of a range, and returns where it has stopped.
    ///
    /// @param findings receives each comparison that was applied
    long step(long offset, long end, Comparison.Policy policy, Consumer<Comparison> findings) throws BlockException {
        return Math.min(end, run(plan(offset, end), policy, findings));
    }

    /// Chooses the step at the start of a range. It locks nothing.
    Step plan(long offset, long end) throws BlockException {
        boolean _ = membership.followChildren();
        io.checksums.makeRoom();
        long zeroes = io.holeEnd(ledger.online(), offset, end) - offset;
        long step = zeroes == end - offset ? zeroes : (offset + zeroes) / PAGE_BYTES * PAGE_BYTES - offset;
        if (step <= 0) {
            // The step ends with the last block that has data in any child.
            long limit = Math.min(end, offset + STEP_BYTES);
            RangeSet data = io.dataRanges(ledger.online(), offset, limit);
            Run last =
                    data.isEmpty() ? new Run(offset, offset + 1) : data.runs().getLast();
            step = Math.min(limit, Comparison.wholePages(last).end()) - offset;
        }
        return new Step(offset, offset + step, zeroes >= step);
    }

    /// Runs a step, and returns where it has stopped. That is before its end if a hole has been written meanwhile, and
    /// [Long#MAX_VALUE] if the disk now ends before the step.
    long run(Step step, Comparison.Policy policy, Consumer<Comparison> findings) throws BlockException {
        long offset = step.offset;
        try (var _ = io.lockBlocks(offset, step.end - offset)) {
            List<Voter> online = ledger.online();
            long length = Math.min(step.end, ledger.size()) - offset;
            if (length <= 0) {
                return Long.MAX_VALUE;
            }
            if (step.isHole && io.holeEnd(online, offset, offset + length) == offset + length) {
                Comparison comparison =
                        new Comparison(io, policy, Readings.zeroes(online), offset, length, ByteBuffer.allocate(0));
                comparison.apply();
                findings.accept(comparison);
                return offset + length;
            }
            repair(offset, (int) Math.min(length, STEP_BYTES), policy, findings);
            return offset + Math.min(length, STEP_BYTES);
        }
    }

    private void repair(long offset, int length, Comparison.Policy policy, Consumer<Comparison> findings)
            throws BlockException {
        int half = half(offset, length);
        ByteBuffer data = ChildIo.BUFFERS.take(length);
        try (Readings readings = Readings.read(io, ledger.voters(), 1, offset, length)) {
            // The operator's choice must not replace sectors that a smaller read would decide.
            var unaided = new Comparison.Policy(policy.repair(), policy.resyncs(), null);
            Comparison comparison = new Comparison(io, unaided, readings, offset, length, data);
            if (half == 0 || !comparison.needsSmallerReads()) {
                if (policy.preferred() != null) {
                    comparison = new Comparison(io, policy, readings, offset, length, data);
                }
                comparison.apply();
                findings.accept(comparison);
                return;
            }
        } finally {
            ChildIo.BUFFERS.release(data);
        }
        repair(offset, half, policy, findings);
        repair(offset + half, length - half, policy, findings);
    }

    /// Compares and repairs some ranges, and returns the number of bytes that nothing decides.
    long repairAll(RangeSet ranges, Comparison.Policy policy) throws BlockException {
        AtomicLong undecided = new AtomicLong();
        repairAll(ranges, policy, (_, _) -> {}, it -> undecided.addAndGet(it.undecidedBytes()));
        return undecided.get();
    }

    /// Compares and repairs some ranges, and passes on each comparison.
    void repairAll(RangeSet ranges, Comparison.Policy policy, Progress progress, Consumer<Comparison> findings)
            throws BlockException {
        RangeSet blocks = new RangeSet();
        ranges.runs().stream().map(Comparison::wholePages).forEach(it -> blocks.add(it.first(), it.end()));
        for (Run run : blocks.within(0, ledger.size()).runs()) {
            for (long at = run.first(); at < run.end(); at = step(at, run.end(), policy, findings)) {
                progress.update(at, ledger.size());
            }
        }
        progress.update(ledger.size(), ledger.size());
    }
}
