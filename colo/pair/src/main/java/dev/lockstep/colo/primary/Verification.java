package dev.lockstep.colo.primary;

import static dev.lockstep.block.checksum.BlockVerdict.NONE;
import static dev.lockstep.colo.integrity.BlockChecksums.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BlockVerdict;
import dev.lockstep.block.checksum.BlockVerdict.Voters;
import dev.lockstep.block.copy.ExtentCursor;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.Side;
import dev.lockstep.colo.integrity.BlockDigest;
import dev.lockstep.colo.integrity.PieceCopies;
import dev.lockstep.colo.replication.PairDevice;
import dev.lockstep.colo.resync.ResyncIo;
import dev.lockstep.colo.tracking.AttachedPeer;
import dev.lockstep.colo.tracking.OutOfSyncTracker;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;

/// Compares the primary's disk with those of its in-sync peers while the guest runs, for about a second.
///
/// Each block gets its own [BlockVerdict], so that damage to two copies in one piece can still be repaired. Copy 0 is
/// the primary's, and the peers' follow. Blocks that are equal, or have been repaired, get their missing checksums.
///
/// Ranges that are holes on all disks are skipped. That needs no lock, because a write of the guest reaches them all.
public final class Verification {
    /// The names of a pair's copies.
    static final String PRIMARY = "primary";

    private static final String SECONDARY = "secondary";

    /// A run ends after the piece in which it reaches this many ranges, which bounds its result.
    private static final int RANGES_MAX = 1024;

    private static final long DURATION_NANOS = TimeUnit.SECONDS.toNanos(1);

    private final PairDevice pair;
    private final Gate local;
    private final List<AttachedPeer> peers;
    private final Optional<String> voter;
    private final VerifyRequest request;
    private final PieceCopies piece;
    private final MissingChecksums missing;
    private final List<Side.Range> differing = new ArrayList<>();
    private final List<Side.Vote> votes = new ArrayList<>();

    /// The copy that is right where there is no other evidence, or [BlockVerdict#NONE].
    private final int preferred;

    private long repairedBytes;
    private long differingBytes;

    /// The writes of a repair that depend on whether the volume has snapshots. The range is locked and marked.
    interface Repair {
        /// Rewrites a range of a peer's disk, and loses the peer if that fails.
        void overwrite(AttachedPeer peer, long offset, ByteBuffer content) throws BlockException;

        /// Follows the repair of a range whose wrong data had been readable, and may thus have been copied elsewhere.
        default void markChanged(long offset, ByteBuffer content) throws BlockException {}
    }

    /// @param local the edge through which the primary's disk is repaired
    /// @param voter the primary's member name. For a pair it is empty, and the differing ranges are whole pieces
    public Verification(
            PairDevice pair,
            Gate local,
            List<AttachedPeer> peers,
            Optional<String> voter,
            VerifyRequest request,
            MissingChecksums missing)
            throws BlockException {
        this.missing = missing;
        this.pair = pair;
        this.local = local;
        this.peers = peers;
        this.voter = voter;
        this.request = request;
        piece = new PieceCopies(pair.localCopy, peers);
        preferred = request.preferred().isEmpty()
                ? NONE
                : copyOf(request.preferred().get());
    }

    private int copyOf(String member) throws BlockException {
        List<String> members =
                IntStream.rangeClosed(0, peers.size()).mapToObj(this::member).toList();
        if (!members.contains(member)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot prefer the copy on '%s': %s; choose one of %s"
                            .formatted(
                                    member,
                                    voter.isEmpty() ? "a pair's copies are named by their roles" : "it is not in sync",
                                    String.join(", ", members)));
        }
        return members.indexOf(member);
    }

    private String member(int copy) {
        if (voter.isEmpty()) {
            return copy == 0 ? PRIMARY : SECONDARY;
        }
        return copy == 0 ? voter.orElseThrow() : peers.get(copy - 1).member;
    }

    /// Runs the step. Call it once, and flush the disks after a repair.
    public VerifyStep run() throws BlockException {
        return run(Long.MAX_VALUE, (peer, offset, content) -> new ResyncIo(pair, peer).overwrite(offset, content));
    }

    /// Runs the step like [#run()], up to an offset at most.
    VerifyStep run(long limit, Repair repair) throws BlockException {
        long size = Math.min(limit, pair.size());
        List<ExtentCursor> maps = new ArrayList<>(List.of(new ExtentCursor(pair::extents, size)));
        peers.forEach(peer -> maps.add(new ExtentCursor(peer.gate::extents, size)));
        int unit = voter.isEmpty() ? PieceCopies.BYTES_MAX : BLOCK_BYTES;
        long began = System.nanoTime();
        long dataBytes = 0;
        long at = request.offset();
        while (at < size
                && dataBytes < request.dataBytesMax()
                && Math.max(votes.size(), differing.size()) < RANGES_MAX
                && (at == request.offset() || System.nanoTime() - began < DURATION_NANOS)) {
            long end = Math.min(size, ExtentCursor.holeEnd(maps, at));
            if (end == at) {
                long from = at / unit * unit;
                // Small extents that lie close together share a piece.
                long step = Math.max(unit, OutOfSyncTracker.CLUSTER_BYTES);
                long dataEnd = Math.ceilDiv(ExtentCursor.dataEnd(maps, at), step) * step;
                end = Math.min(size, Math.min(dataEnd, from + PieceCopies.BYTES_MAX));
                compare(from, (int) (end - from), repair);
                dataBytes += end - from;
            } else {
                missing.adopt(at, end - at);
            }
            at = end;
        }
        missing.sync();
        if (voter.isPresent()) {
            votes.forEach(vote -> differing.add(new Side.Range(vote.offset(), vote.length())));
        }
        return new VerifyStep(
                new Side.Verified(at, pair.size(), differing, votes), dataBytes, repairedBytes, differingBytes);
    }

    /// The lock keeps the guest's writes away from the first read to the last rewrite.
    private void compare(long offset, int length, Repair repair) throws BlockException {
        RangeLock ranges = pair.outOfSync().ranges;
        try (var _ = request.repair() ? ranges.exclusive(offset, length) : ranges.shared(offset, length)) {
            if (piece.read(offset, length) || (piece.restoreFromCaches() && piece.read(offset, length))) {
                missing.adopt(offset, length);
                return;
            }
            Voters voters =
                    request.voters() == Voters.ALL && membersRepairBadBlocks() ? Voters.INDEPENDENT : request.voters();
            List<BlockVerdict> verdicts = piece.verdicts(voters, preferred);
            long unrepaired = 0;
            for (int from = 0, to = 1; from < verdicts.size(); to++) {
                if (to == verdicts.size() || !verdicts.get(to).equals(verdicts.get(from))) {
                    unrepaired += apply(verdicts.get(from), from, to, repair);
                    from = to;
                }
            }
            if (voter.isEmpty()) {
                differing.add(new Side.Range(offset, length));
            }
            differingBytes += voter.isEmpty() && unrepaired > 0 ? length : unrepaired;
        }
    }

    /// Records the verdict on some blocks of the piece, and repairs them if that is requested and possible.
    ///
    /// @return how many bytes still differ
    private int apply(BlockVerdict verdict, int from, int to, Repair repair) throws BlockException {
        long offset = piece.offset(from);
        int length = piece.length(from, to);
        if (verdict.isDecided() && verdict.wrong().isEmpty()) {
            missing.adopt(offset, length);
            return 0;
        }
        boolean wasReadable = IntStream.range(from, to)
                .mapToObj(piece::block)
                .anyMatch(copies -> verdict.wrong().stream().map(copies::get).anyMatch(BlockDigest::isReadable));
        if (verdict.equals(BlockVerdict.UNDECIDED)) {
            missing.markUndecided(offset, length);
        }
        if (!verdict.isDecided() || !request.repair()) {
            report(verdict, offset, length);
            return verdict.isLost() || (verdict.isDecided() && !wasReadable && membersRepairBadBlocks()) ? 0 : length;
        }
        Optional<ByteBuffer> content = piece.fetch(verdict.right(), from, to);
        if (content.isEmpty()) {
            report(BlockVerdict.UNDECIDED, offset, length);
            return length;
        }
        report(verdict, offset, length);

        rewrite(offset, content.get(), verdict.wrong(), wasReadable, repair);
        if (voter.isEmpty() && piece.isUndecided(verdict.right(), from, to)) {
            // Only a write ends that record, which would keep the block's checksum from counting.
            rewrite(offset, content.get(), List.of(verdict.right()), false, repair);
        }
        for (int copy : verdict.wrong()) {
            piece.countRepair(copy, from, to);
        }
        missing.adopt(offset, length);
        repairedBytes += length;
        return 0;
    }

    /// Whether every member records its bad blocks and repairs them itself, so that they leave no difference.
    private boolean membersRepairBadBlocks() {
        return pair.localCopy.checksums().isPresent() && peers.stream().allMatch(peer -> peer.scrub() != null);
    }

    private void report(BlockVerdict verdict, long offset, int length) {
        List<String> wrong = verdict.wrong().stream().map(this::member).sorted().toList();
        add(new Side.Vote(offset, length, verdict.isDecided(), wrong));
    }

    /// Adds a vote, or extends the previous one if it ends there with the same outcome.
    private void add(Side.Vote vote) {
        long from = vote.offset();
        if (!votes.isEmpty()) {
            Side.Vote last = votes.getLast();
            if (last.offset() + last.length() == from && last.minority().equals(vote.minority())) {
                from = last.offset();
                votes.removeLast();
            }
        }
        long length = vote.offset() + vote.length() - from;
        votes.add(new Side.Vote(from, length, vote.majority(), vote.minority()));
    }

    private void rewrite(long offset, ByteBuffer content, List<Integer> copies, boolean wasReadable, Repair repair)
            throws BlockException {
        pair.localCopy.mark(offset, content.remaining());
        try {
            for (int copy : copies) {
                if (copy == 0) {
                    local.write(offset, content.duplicate(), WriteFlag.NONE);
                } else {
                    repair.overwrite(peers.get(copy - 1), offset, content.duplicate());
                }
            }
            if (wasReadable) {
                repair.markChanged(offset, content);
            }
        } finally {
            // A flush that begins before the write ends does not cover it.
            pair.outOfSync().add(offset, content.remaining());
        }
    }
}
