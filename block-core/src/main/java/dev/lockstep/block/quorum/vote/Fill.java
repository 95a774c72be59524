package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.copy.CopyPipeline;
import dev.lockstep.block.copy.CopyPipeline.Step;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;

/// One pass that copies a child's missed ranges where a checksum confirms the data, or the current children
/// agree. It leaves the others to a
/// [Comparison]. One thread at a time uses it.
public final class Fill {
    private final ChildIo io;
    private final Voter target;
    private final CopyPipeline pipeline;
    private long cursor;

    public Fill(ChildIo io, Voter target) {
        this.io = io;
        this.target = target;
        pipeline = new CopyPipeline(io.requests::sum);
    }

    /// Runs the next step, and returns false if the pass has ended.
    public boolean step() throws BlockException {
        long size = io.ledger.size();
        long first = io.ledger.query(() -> target.missed.next(cursor).first());
        pipeline.run(first < size ? plan(first, size) : Step.NONE);
        return first < size;
    }

    private Step plan(long first, long size) {
        long holeEnd = io.holeEnd(io.ledger.online(), first, size);
        long end = Math.min(size, holeEnd + pipeline.stepBytes());
        cursor = end;
        try (var _ = io.locks.shared(first, end - first)) {
            List<Voter> working = io.ledger.working();
            long before = io.ledger.setbacks(working);
            if (!working.contains(target) || current(working, first, end).isEmpty()) {
                return Step.NONE;
            }
            RangeSet held = io.dataRanges(List.of(target), first, end);
            RangeSet data = io.dataRanges(working, first, end);
            data.addAll(io.checksums.dataRanges(holeEnd, end));
            return new Step(
                    io.ledger.query(() -> target.missed.within(first, end)),
                    data,
                    chunk -> copy(working, chunk.first(), chunk.end(), !held.intersects(chunk.first(), chunk.end())),
                    done -> {
                        boolean isFlushed = !io.flushRepairs(List.of(target)).isEmpty();
                        io.ledger.makeCurrent(target, done, () -> isFlushed && io.ledger.setbacks(working) == before);
                    });
        }
    }

    /// Returns the children that are current in a range; none if it needs a [Comparison].
    private List<Voter> current(List<Voter> working, long first, long end) {
        List<Voter> plain = io.ledger.plainVoters(first, end);
        boolean isContested = io.ledger.query(() -> io.ledger.voters().stream().anyMatch(Voter::isChanged));
        boolean areEnough = io.reachThreshold(working) && working.containsAll(plain);
        return areEnough && !isContested && end <= io.ledger.size() ? plain : List.of();
    }

    /// Whether the agreement of some children establishes a checksum: they are two, or no other is current.
    private boolean areWitnessesEnough(List<Voter> current, long first, long end) {
        boolean areAll = io.ledger
                        .missedBy(it -> !current.contains(it), RangeSet.of(first, end))
                        .count()
                == end - first;
        return (current.size() > 1 || areAll)
                && io.ledger.checks.checkedRanges(first, end).isEmpty();
    }

    private boolean copy(List<Voter> working, long first, long end, boolean isBlank) {
        int length = (int) (end - first);
        io.checksums.makeRoom();
        try (var _ = io.locks.shared(first, length)) {
            List<Voter> current = current(working, first, end);
            // Another child that is current in a part of the chunk has a vote there.
            RangeSet unheld = io.ledger.missedBy(it -> it.isOnline() && !current.contains(it), RangeSet.of(first, end));
            if (current.isEmpty() || current.contains(target) || unheld.count() < length) {
                return false;
            }
            boolean compares = !isBlank && !target.hasStaleCache;
            boolean isAligned = Comparison.wholePages(new Run(first, end)).equals(new Run(first, end))
                    || (first % Comparison.PAGE_BYTES == 0 && end == io.ledger.size());
            if (!isAligned && io.checksums.isEnabled()) {
                return false;
            }
            int[] expected = io.checksums.expected(first, length, true);
            // Without a checksum, a copy from one of several children would give its rot a majority.
            List<Voter> sources =
                    expected == null ? current : List.of(ReadOrder.of(current).getFirst());
            List<Voter> asked = new ArrayList<>(sources);
            asked.addAll(compares ? List.of(target) : List.of());
            try (Readings readings = Readings.read(io, asked, 1, first, length)) {
                ByteBuffer data = readings.unanimous(sources, length);
                ByteBuffer own = readings.of(target, 0, length);
                if (data == null
                        || (compares && own == null)
                        || (expected != null && !ChecksumTable.matches(expected, data))) {
                    return false;
                }
                if (expected == null && areWitnessesEnough(current, first, end)) {
                    io.checksums.record(first, end, data);
                }
                RangeSet wrong = own == null ? unheld : Comparison.differences(own, data, first);
                var ballot = io.rewrite(target, wrong, first, data, isBlank, null);
                readings.isInUse = !ballot.isComplete();
                return ballot.failure(0) == null;
            }
        }
    }
}
