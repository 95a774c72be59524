package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.vote.Comparison.PAGE_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.copy.ExtentMaps;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.Readings;
import dev.lockstep.block.quorum.vote.Settings;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Reads the children of a quorum, for clients and for repairs. Thread-safe.
final class QuorumReader {
    /// How much a repair locks and reads at once. Each step may cost a flush.
    private static final int STEP_BYTES = 4 << 20;

    private static final int NOW_BYTES_MAX = 1 << 20;

    /// With repairs, a read of this size also resynchronises its range, so that reading the disk repairs all of it.
    private static final int RESYNC_BYTES_MIN = 64 << 10;

    private final ChildIo io;
    private final Membership membership;
    private final Ledger ledger;
    private final Settings settings;

    /// The policy of reads and of the background resync.
    final Comparison.Policy usual;

    QuorumReader(ChildIo io, Membership membership, boolean rewrites) {
        this.membership = membership;
        this.io = io;
        ledger = io.ledger;
        settings = io.settings;
        usual = new Comparison.Policy(rewrites, _ -> io.settings.resyncs(), null);
    }

    private int votesNeeded() {
        return settings.votes() ? settings.threshold() : 1;
    }

    /// Returns the children whose agreement suffices for a read; none if it needs a [Comparison] of all.
    private List<Voter> plainVoters(long offset, int length) {
        io.requests.increment();
        List<Voter> plain = ledger.plainVoters(offset, offset + length);
        boolean resyncs = usual.rewrites() && length >= RESYNC_BYTES_MIN;
        int needed = Math.max(votesNeeded(), resyncs ? ledger.working().size() : 0);
        return plain.size() < needed ? List.of() : plain;
    }

    boolean readNow(long offset, ByteBuffer target) {
        int length = target.remaining();
        long changes = ledger.changes();
        List<Voter> plain;
        try (RangeLock.@Nullable Hold hold = length > NOW_BYTES_MAX ? null : io.locks.tryShared(offset, length)) {
            plain = hold == null ? List.of() : plainVoters(offset, length);
        }
        // Even these reads can hang. They hold no lock, so that the read which has a time-out can replace them.
        if (plain.isEmpty()) {
            return false;
        }
        boolean agree = readNow(plain.getFirst(), offset, target);
        if (settings.votes()) {
            ByteBuffer other = ChildIo.BUFFERS.take(length);
            // A read that misses the page cache starts its drive's request, so the drives work in parallel.
            for (int index = 1; index < plain.size() && (agree || PageCache.hasMissed()); index++) {
                agree = readNow(plain.get(index), offset, other) && agree && other.equals(target);
            }
            ChildIo.BUFFERS.release(other);
        }
        agree &= changes == ledger.changes();
        if (agree) {
            target.position(target.limit());
        }
        return agree;
    }

    private static boolean readNow(Voter voter, long offset, ByteBuffer target) {
        try {
            return voter.isReady() && voter.gate().readNow(offset, target.duplicate());
        } catch (BlockException _) {
            // The blocking read reports the failure.
            return false;
        }
    }

    void read(long offset, ByteBuffer target) throws BlockException {
        read(offset, target, ledger.all().size());
    }

    /// @param retries how often the read is repeated after a child has reconnected during it
    private void read(long offset, ByteBuffer target, int retries) throws BlockException {
        long reconnections = io.reconnections();
        membership.followChildren();
        int length = target.remaining();
        try {
            if (settings.votes() || !readFirst(offset, target.slice())) {
                try (var _ = io.lockSectors(offset, length)) {
                    readByVote(offset, target.slice(), plainVoters(offset, length));
                }
            }
            target.position(target.limit());
            for (Voter voter : ledger.voters()) {
                // QEMU would have read a rejected child, and reported it as outvoted.
                if (voter.isForeign && voter.differsAt >= offset && voter.differsAt < offset + length) {
                    io.listener.onFault(voter, Operation.READ, null, offset, length);
                }
            }
        } catch (BlockException e) {
            if (retries > 0 && io.reconnections() != reconnections) {
                read(offset, target, retries - 1);
                return;
            }
            throw e;
        }
    }

    /// Reads from the first child that is current and does not fail. Returns false if the range needs a vote.
    private boolean readFirst(long offset, ByteBuffer target) throws BlockException {
        int length = target.limit();
        try (var _ = io.locks.shared(offset, length)) {
            List<Voter> plain = plainVoters(offset, length);
            if (!io.isRedundant() && !plain.isEmpty()) {
                Ballot.Call<Voter> read = (_, voter) -> voter.gate().read(offset, target);
                Ballot<Voter> ballot = io.hold(plain, 1, Operation.READ, offset, length, read);
                if (ballot.failure(0) != null) {
                    throw io.failure(ballot);
                }
                return true;
            }
            for (Voter voter : plain) {
                try (Readings readings =
                        Readings.read(io, List.of(voter), voter.equals(plain.getLast()) ? 1 : 0, offset, length)) {
                    ByteBuffer data = readings.unanimous(List.of(voter), length);
                    if (data != null) {
                        target.put(data);
                        return true;
                    }
                }
            }
            return false;
        }
    }

    private void readByVote(long offset, ByteBuffer target, List<Voter> plain) throws BlockException {
        int length = target.limit();
        List<Voter> asked = plain.isEmpty() ? ledger.voters() : plain;
        try (Readings readings = Readings.read(io, asked, votesNeeded(), offset, length)) {
            ByteBuffer data = readings.unanimous(plain, length);
            if (data != null) {
                target.put(data);
                return;
            }
            Comparison comparison = new Comparison(io, usual, readings, offset, length, target);
            String obstacle = comparison.obstacle();
            int half = half(offset, length);
            if (obstacle != null && asked.size() < ledger.voters().size()) {
                readByVote(offset, target, List.of());
            } else if (obstacle != null && half > 0 && io.isRedundant() && comparison.needsSmallerReads()) {
                readByVote(offset, target.slice(0, half), List.of());
                readByVote(offset + half, target.slice(half, length - half), List.of());
            } else {
                comparison.apply();
                if (obstacle != null) {
                    throw readings.shortage(votesNeeded())
                            .orElse(new BlockException(
                                    Kind.IO,
                                    "%s: read of %d bytes at 0x%x: %s"
                                            .formatted(io.description(), length, offset, obstacle)));
                }
            }
        }
    }

    /// Returns the length of the first half of a range in whole blocks, or 0 if the range lies within one block.
    private static int half(long offset, int length) {
        int half = (int) ((offset + Math.max(PAGE_BYTES, length / 2)) / PAGE_BYTES * PAGE_BYTES - offset);
        return half < length ? half : 0;
    }

    List<Extent> extents(long offset, long length) throws BlockException {
        List<Voter> plain = ledger.plainVoters(offset, offset + length);
        if (plain.size() < votesNeeded() && length > STEP_BYTES) {
            return extents(offset, Math.max(STEP_BYTES, Long.highestOneBit(length - 1)));
        }
        if (!io.isRedundant() && !plain.isEmpty()) {
            return plain.getFirst().gate().extents(offset, length);
        }
        List<List<Extent>> votes = io.extents(plain, votesNeeded(), offset, length, ExtentLimit.isFirstOnly()).stream()
                .flatMap(Stream::ofNullable)
                .limit(settings.votes() ? plain.size() : 1)
                .toList();
        // A client does not read a hole, so too few votes must not establish one.
        return votes.size() < votesNeeded()
                ? List.of(Extent.of(offset, length, Extent.Kind.DATA))
                : votes.stream().reduce(ExtentMaps::agree).orElseThrow();
    }

    /// Compares and repairs the start of a range, and returns where it has stopped.
    ///
    /// @param findings receives each comparison that was applied
    long repairStep(long offset, long end, Comparison.Policy policy, Consumer<Comparison> findings)
            throws BlockException {
        membership.followChildren();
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
        try (var _ = io.lockSectors(offset, step)) {
            List<Voter> online = ledger.online();
            long length = Math.min(step, ledger.size() - offset);
            if (length <= 0) {
                return end;
            }
            if (zeroes >= length && io.holeEnd(online, offset, offset + length) == offset + length) {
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
            var unaided = new Comparison.Policy(policy.rewrites(), policy.resyncs(), null);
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

    /// Compares some ranges, and repairs them as a read would.
    void repairAll(RangeSet ranges) throws BlockException {
        repairAll(ranges, usual, (_, _) -> {}, _ -> {});
    }

    /// Compares and repairs some ranges, and passes on each comparison.
    void repairAll(RangeSet ranges, Comparison.Policy policy, Progress progress, Consumer<Comparison> findings)
            throws BlockException {
        for (Run run : ranges.runs()) {
            for (long at = run.first(); at < run.end(); at = repairStep(at, run.end(), policy, findings)) {
                progress.update(at, ledger.size());
            }
        }
        progress.update(ledger.size(), ledger.size());
    }
}
