package dev.lockstep.colo.primary;

import static dev.lockstep.colo.primary.BlockChecksums.BLOCK_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.ReadVote;
import dev.lockstep.colo.Side;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.TimeUnit;
import java.util.stream.IntStream;
import org.jspecify.annotations.Nullable;

/// Compares the primary's disk with those of its in-sync peers while the guest runs, for about a second.
///
/// The readable copies vote on each block, so that damage to two copies in one piece still leaves a majority. A repair
/// rewrites the others. Copy 0 is the primary's, and the peers' follow.
///
/// Ranges that are holes on all disks are skipped. That needs no lock, because a write of the guest reaches them all.
final class Verification {
    /// A run ends after the piece in which it reaches this many ranges, which bounds its result.
    private static final int RANGES_MAX = 1024;

    private static final long DURATION_NANOS = TimeUnit.SECONDS.toNanos(1);
    private static final int NONE = -1;

    private final PairDevice pair;
    private final Gate local;
    private final List<AttachedPeer> peers;
    private final Optional<String> voter;
    private final VerifyRequest request;
    private final PieceCopies piece;
    private final List<Side.Range> differing = new ArrayList<>();
    private final List<Side.Vote> votes = new ArrayList<>();

    /// The copy that is right where there is no majority, or [#NONE].
    private final int preferred;

    private long repairedBytes;
    private long differingBytes;

    /// Rewrites a range of a peer's disk, and loses the peer if that fails.
    interface PeerRepair {
        void overwrite(AttachedPeer peer, long offset, ByteBuffer content) throws BlockException;
    }

    /// The outcome for a block.
    ///
    /// @param right the copy to keep, or [#NONE]
    /// @param wrong the copies that differ from it
    private record Verdict(int right, List<Integer> wrong) {}

    /// @param local the edge through which the primary's disk is repaired
    /// @param voter the primary's member name if the result lists votes. Otherwise it lists whole pieces, and the
    ///     primary's copy is preferred
    Verification(PairDevice pair, Gate local, List<AttachedPeer> peers, Optional<String> voter, VerifyRequest request)
            throws BlockException {
        this.pair = pair;
        this.local = local;
        this.peers = peers;
        this.voter = voter;
        this.request = request;
        piece = new PieceCopies(pair.localCopy, peers);
        if (peers.isEmpty() || request.offset() < 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot compare the disks: this needs "
                            + (voter.isEmpty() ? "a running pair" : "another member that is in sync"));
        }
        preferred = voter.isEmpty()
                ? 0
                : request.preferred().isEmpty()
                        ? NONE
                        : copyOf(request.preferred().get());
    }

    private int copyOf(String member) throws BlockException {
        List<String> members =
                IntStream.rangeClosed(0, peers.size()).mapToObj(this::member).toList();
        if (!members.contains(member)) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot prefer the copy on '%s': it is not in sync; choose one of %s"
                            .formatted(member, String.join(", ", members)));
        }
        return members.indexOf(member);
    }

    private String member(int copy) {
        return copy == 0 ? voter.orElseThrow() : peers.get(copy - 1).member;
    }

    /// Runs the step. Call it once, and flush the disks after a repair.
    VerifyStep run() throws BlockException {
        return run(
                Long.MAX_VALUE, (peer, offset, content) -> pair.resyncIo(peer).overwrite(offset, content));
    }

    /// Runs the step like [#run()], up to an offset at most.
    VerifyStep run(long limit, PeerRepair repair) throws BlockException {
        long size = Math.min(limit, pair.size());
        List<ExtentCursor> maps = new ArrayList<>(List.of(new ExtentCursor(pair::extents, size)));
        peers.forEach(peer -> maps.add(new ExtentCursor(peer.gate::extents, size)));
        int unit = voter.isEmpty() ? PieceCopies.BYTES_MAX : BLOCK_BYTES;
        long began = System.nanoTime();
        long dataBytes = 0;
        long at = request.offset();
        while (at < size
                && dataBytes < request.dataBytesMax()
                && differing.size() < RANGES_MAX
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
            }
            at = end;
        }
        return new VerifyStep(
                new Side.Verified(at, pair.size(), differing, votes), dataBytes, repairedBytes, differingBytes);
    }

    /// The lock keeps the guest's writes away from the first read to the last rewrite.
    private void compare(long offset, int length, PeerRepair repair) throws BlockException {
        RangeLock ranges = pair.outOfSync().ranges;
        try (var _ = request.repair() ? ranges.exclusive(offset, length) : ranges.shared(offset, length)) {
            if (piece.read(offset, length)) {
                return;
            }
            List<Verdict> verdicts = IntStream.range(0, piece.blocks())
                    .mapToObj(block -> vote(piece.block(block)))
                    .toList();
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

    private Verdict vote(List<@Nullable ByteBuffer> blocks) {
        int readable = (int) blocks.stream().filter(Objects::nonNull).count();
        int winner = ReadVote.winner(blocks, readable / 2 + 1);
        int right = winner < 0 && preferred != NONE && blocks.get(preferred) != null ? preferred : winner;
        return right < 0
                ? new Verdict(NONE, List.of())
                : new Verdict(
                        right,
                        IntStream.range(0, blocks.size())
                                .filter(copy -> !Objects.equals(blocks.get(copy), blocks.get(right)))
                                .boxed()
                                .toList());
    }

    /// Records the verdict on some blocks of the piece, and repairs them if that is requested and possible.
    ///
    /// @return how many bytes still differ
    private int apply(Verdict verdict, int from, int to, PeerRepair repair) throws BlockException {
        boolean decided = verdict.right() != NONE;
        if (decided && verdict.wrong().isEmpty()) {
            return 0;
        }
        int length = piece.slice(0, from, to).remaining();
        if (voter.isPresent()) {
            List<String> minority =
                    verdict.wrong().stream().map(this::member).sorted().toList();
            add(new Side.Vote(piece.offset(from), length, decided, minority));
        }
        if (!decided || !request.repair()) {
            return length;
        }
        rewrite(piece.offset(from), piece.slice(verdict.right(), from, to), verdict.wrong(), repair);
        repairedBytes += length;
        return 0;
    }

    /// Adds a vote, or extends the previous one if it ends there with the same outcome.
    private void add(Side.Vote vote) {
        long from = vote.offset();
        if (!votes.isEmpty()) {
            Side.Vote last = votes.getLast();
            if (last.offset() + last.length() == from && last.minority().equals(vote.minority())) {
                from = last.offset();
                votes.removeLast();
                differing.removeLast();
            }
        }
        long length = vote.offset() + vote.length() - from;
        votes.add(new Side.Vote(from, length, vote.majority(), vote.minority()));
        differing.add(new Side.Range(from, length));
    }

    private void rewrite(long offset, ByteBuffer content, List<Integer> copies, PeerRepair repair)
            throws BlockException {
        pair.outOfSync().begin(offset, content.remaining());
        try {
            for (int copy : copies) {
                if (copy == 0) {
                    local.write(offset, content.duplicate(), WriteFlag.NONE);
                } else {
                    repair.overwrite(peers.get(copy - 1), offset, content.duplicate());
                }
            }
        } finally {
            // A flush that begins before the write ends does not cover it.
            pair.outOfSync().add(offset, content.remaining());
        }
    }
}
