package dev.lockstep.block.quorum;

import static dev.lockstep.block.quorum.vote.Comparison.PAGE_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Budgets;
import dev.lockstep.block.ByteBudget;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.copy.ExtentMaps;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.quorum.QuorumOptions.ReadPattern;
import dev.lockstep.block.quorum.member.Membership;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.vote.ChecksumTable;
import dev.lockstep.block.quorum.vote.ChildIo;
import dev.lockstep.block.quorum.vote.Comparison;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import dev.lockstep.block.quorum.vote.Ledger;
import dev.lockstep.block.quorum.vote.ReadOrder;
import dev.lockstep.block.quorum.vote.Readings;
import dev.lockstep.block.quorum.vote.Voter;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// Reads the children of a quorum for its clients. Thread-safe.
///
/// A read asks one child, and returns its data if that has the checksums. Otherwise, and where there are no checksums,
/// it asks all children.
final class QuorumReader {
    private static final int NOW_BYTES_MAX = 1 << 20;

    /// How often a read is repeated on the other children, to see whether they have become faster.
    private static final long PROBE_INTERVAL_NANOS = 1_000_000_000;

    /// Reads whole blocks into a buffer from index 0 on, and returns false if it has declined.
    @FunctionalInterface
    private interface BlockRead {
        boolean run(long offset, ByteBuffer target) throws BlockException;
    }

    /// Limits the children's data. A read reserves after its range lock, so one that waits for a write delays no other.
    private final ByteBudget buffers = new ByteBudget(Budgets.QUORUM_COPIES);

    private final ChildIo io;
    private final Membership membership;
    private final Ledger ledger;
    private final ReadPattern pattern;
    private final Comparison.Policy policy;

    /// The range that the client has asked for, while its thread reads the whole blocks around it.
    private final ScopedValue<Run> requested = ScopedValue.newInstance();

    private volatile long nextProbeNanos = System.nanoTime();

    QuorumReader(ChildIo io, Membership membership, ReadPattern pattern, Comparison.Policy policy) {
        this.membership = membership;
        this.io = io;
        this.pattern = pattern;
        this.policy = policy;
        ledger = io.ledger;
    }

    /// Runs a read on the whole blocks of a range, because a checksum covers no less.
    private boolean inWholeBlocks(long offset, ByteBuffer target, BlockRead read) throws BlockException {
        int length = target.remaining();
        Run blocks = Comparison.wholePages(new Run(offset, offset + length));
        long end = Math.max(offset + length, Math.min(blocks.end(), ledger.size()));
        boolean isDone;
        if (!io.checksums.isEnabled() || end - blocks.first() == length) {
            isDone = read.run(offset, target.slice());
        } else {
            ByteBuffer whole = ChildIo.BUFFERS.take((int) (end - blocks.first()));
            try {
                isDone = ScopedValue.where(requested, new Run(offset, offset + length))
                        .call(() -> read.run(blocks.first(), whole.slice()));
                target.put(target.position(), whole, (int) (offset - blocks.first()), isDone ? length : 0);
            } finally {
                ChildIo.BUFFERS.release(whole);
            }
        }
        target.position(isDone ? target.limit() : target.position());
        return isDone;
    }

    /// Returns the range of a fault as QEMU reports it, which lies within the current thread's request.
    Run reportedRange(long offset, long length) {
        Run request = requested.orElse(new Run(offset, offset + length));
        long first = Math.max(offset, request.first());
        long end = Math.min(offset + length, request.end());
        return first < end ? new Run(first, end) : new Run(offset, offset + length);
    }

    /// Returns the children of which any one may answer a read, in the order in which they are asked.
    ///
    /// @param plain see [Ledger#plainVoters]
    /// @param expected the checksums of the range, or null
    private List<Voter> singleSources(List<Voter> plain, int @Nullable [] expected, long offset, int length) {
        if (!io.isRedundant()) {
            return plain;
        } else if (!io.isReadQuorum(Voter::isInTouch)) {
            // A server that has lost its majority may have been succeeded, and would return old data.
            return List.of();
        }
        return switch (pattern) {
            case FIFO ->
                expected != null || !ledger.checks.needsComparison(offset, offset + length) ? plain : List.of();
            case CHECKED -> expected != null ? ReadOrder.of(plain) : List.of();
            case QUORUM -> List.of();
        };
    }

    /// Returns the children whose agreement suffices for a read; none if it needs a [Comparison] of all.
    private List<Voter> electorate(List<Voter> plain) {
        return io.isReadQuorum(plain::contains) ? plain : List.of();
    }

    boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return target.remaining() <= NOW_BYTES_MAX && inWholeBlocks(offset, target, this::readBlocksNow);
    }

    private boolean readBlocksNow(long offset, ByteBuffer target) {
        int length = target.limit();
        long changes = ledger.changes();
        List<Voter> plain;
        io.requests.increment();
        try (RangeLock.@Nullable Hold hold = io.locks.tryShared(offset, length)) {
            if (hold == null) {
                return false;
            }
            plain = ledger.plainVoters(offset, offset + length);
        }
        // Even these reads can hang. They hold no lock, so that the read which has a time-out can replace them.
        int[] expected = io.checksums.expected(offset, length, false);
        if (plain.isEmpty() || (expected == null && io.checksums.isEnabled())) {
            return false;
        }
        List<Voter> sources = singleSources(plain, expected, offset, length);
        boolean isRead = sources.isEmpty()
                ? agreeNow(electorate(plain), offset, target)
                : readNow(sources.getFirst(), offset, target);
        return isRead && changes == ledger.changes() && (expected == null || ChecksumTable.matches(expected, target));
    }

    private static boolean agreeNow(List<Voter> voters, long offset, ByteBuffer target) {
        boolean agree = !voters.isEmpty() && readNow(voters.getFirst(), offset, target);
        ByteBuffer other = ChildIo.BUFFERS.take(target.limit());
        // A read that misses the page cache starts its drive's request, so the drives work in parallel.
        for (int index = 1; index < voters.size() && (agree || PageCache.hasMissed()); index++) {
            agree = readNow(voters.get(index), offset, other) && agree && other.equals(target);
        }
        ChildIo.BUFFERS.release(other);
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
        boolean hasSpare = membership.followChildren();
        int length = target.remaining();
        io.requests.increment();
        try {
            boolean _ = inWholeBlocks(offset, target, this::readBlocks);
            for (Voter voter : ledger.voters()) {
                // QEMU would have read a rejected child, and reported it as outvoted.
                if (voter.isForeign && voter.differsAt >= offset && voter.differsAt < offset + length) {
                    io.listener.onFault(voter, Operation.READ, null, offset, length);
                }
            }
        } catch (BlockException e) {
            if (retries > 0 && (hasSpare || io.reconnections() != reconnections)) {
                read(offset, target, retries - 1);
                return;
            }
            throw e;
        }
    }

    private boolean readBlocks(long offset, ByteBuffer target) throws BlockException {
        try (var _ = io.locks.shared(offset, target.limit());
                var _ = buffers.reserve(io.isRedundant() ? target.limit() : 0)) {
            if (readOne(offset, target)) {
                return true;
            }
        }
        try (var _ = io.lockBlocks(offset, target.limit());
                var _ = buffers.reserve((long) target.limit() * ledger.voters().size())) {
            readByVote(offset, target, electorate(ledger.plainVoters(offset, offset + target.limit())));
        }
        return true;
    }

    /// Returns the block at an offset for a write of a part of it; null if it has no checksum, or no child has its
    /// data. The caller holds its lock.
    @Nullable
    ByteBuffer checkedBlock(long offset) {
        int length = (int) Math.min(PAGE_BYTES, ledger.size() - offset);
        ByteBuffer block = ByteBuffer.allocate(length);
        int[] expected = io.checksums.expected(offset, length, true);
        try {
            if (expected == null) {
                return null;
            } else if (!readOne(offset, block.duplicate())) {
                readByVote(offset, block.duplicate(), List.of());
            }
            return block;
        } catch (BlockException _) {
            return null;
        }
    }

    /// Reads from the first suitable child that does not fail. Returns false if the range needs a vote.
    private boolean readOne(long offset, ByteBuffer target) throws BlockException {
        int length = target.limit();
        int[] expected = io.isRedundant() ? io.checksums.expected(offset, length, true) : null;
        List<Voter> sources = singleSources(ledger.plainVoters(offset, offset + length), expected, offset, length);
        if (!io.isRedundant() && !sources.isEmpty()) {
            Ballot.Call<Voter> read = (_, voter) -> voter.gate().read(offset, target);
            Ballot<Voter> ballot = io.hold(sources, 1, Operation.READ, offset, length, read);
            if (ballot.failure(0) != null) {
                throw io.failure(ballot);
            }
            return true;
        }
        for (Voter voter : sources) {
            try (Readings readings = Readings.attempt(io, voter, offset, length)) {
                ByteBuffer data = readings.unanimous(List.of(voter), length);
                if (data != null) {
                    probeIfDue(voter, offset, length);
                    boolean isRight = expected == null || ChecksumTable.matches(expected, data);
                    target.put(0, data, 0, isRight ? length : 0);
                    return isRight;
                } else if (readings.isLate()) {
                    // All children may be slow, and a vote lets one time out only after others have answered.
                    return false;
                } else if (readings.isUnreadable(voter) && policy.repair() != Comparison.Repair.NOWHERE) {
                    // A comparison rewrites the bad sector.
                    return false;
                }
            }
        }
        return false;
    }

    private void probeIfDue(Voter asked, long offset, int length) {
        if (pattern == ReadPattern.CHECKED && System.nanoTime() - nextProbeNanos >= 0) {
            nextProbeNanos = System.nanoTime() + PROBE_INTERVAL_NANOS;
            io.probeOthers(asked, offset, Math.min(length, NOW_BYTES_MAX));
        }
    }

    private void readByVote(long offset, ByteBuffer target, List<Voter> plain) throws BlockException {
        int length = target.limit();
        List<Voter> asked = plain.isEmpty() ? ledger.voters() : plain;
        int needed = io.readThreshold();
        ledger.checks.confirmSoon(offset, offset + length);
        try (Readings readings = Readings.read(io, asked, needed, offset, length)) {
            ByteBuffer data = readings.unanimous(plain, length);
            int[] expected = data == null ? null : io.checksums.expected(offset, length, true);
            if (data != null && (expected == null || ChecksumTable.matches(expected, data))) {
                target.put(0, data, 0, length);
                return;
            }
            Comparison comparison = new Comparison(io, policy, readings, offset, length, target);
            String obstacle = comparison.obstacle();
            int half = Repairer.half(offset, length);
            if (obstacle != null && asked.size() < ledger.voters().size()) {
                readByVote(offset, target, List.of());
            } else if (obstacle != null && half > 0 && io.isRedundant() && comparison.needsSmallerReads()) {
                readByVote(offset, target.slice(0, half), List.of());
                readByVote(offset + half, target.slice(half, length - half), List.of());
            } else {
                comparison.apply();
                if (obstacle != null) {
                    throw readings.shortage(needed)
                            .orElse(new BlockException(
                                    Kind.IO,
                                    "%s: read of %d bytes at 0x%x: %s"
                                            .formatted(io.description(), length, offset, obstacle)));
                }
            }
        }
    }

    List<Extent> extents(long offset, long length) throws BlockException {
        List<Voter> plain = ledger.plainVoters(offset, offset + length).stream()
                .filter(Voter::isMember)
                .toList();
        int needed = io.readThreshold();
        if (plain.size() < needed && length > Repairer.STEP_BYTES) {
            return extents(offset, Math.max(Repairer.STEP_BYTES, Long.highestOneBit(length - 1)));
        }
        if (!io.isRedundant() && !plain.isEmpty()) {
            return plain.getFirst().gate().extents(offset, length);
        }
        List<List<Extent>> votes = io.extents(plain, needed, offset, length, ExtentLimit.isFirstOnly()).stream()
                .flatMap(Stream::ofNullable)
                .limit(io.settings.votes() || io.checksums.isEnabled() ? plain.size() : needed)
                .toList();
        // A client does not read a hole, so too few votes must not establish one.
        if (votes.size() < needed) {
            return List.of(Extent.of(offset, length, Extent.Kind.DATA));
        }
        List<Extent> agreed = votes.stream().reduce(ExtentMaps::agree).orElseThrow();
        return votes.size() > 1 ? agreed : agreed.stream().map(this::checked).toList();
    }

    /// Returns an extent of one child; as data if it is a hole in which the checksums show some.
    private Extent checked(Extent extent) {
        boolean hasData = extent.kind() == Extent.Kind.DATA
                || !io.checksums.dataRanges(extent.offset(), extent.end()).isEmpty();
        return hasData ? Extent.of(extent.offset(), extent.length(), Extent.Kind.DATA) : extent;
    }
}
