package dev.lockstep.colo.primary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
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

/// Compares the primary's disk with those of its in-sync peers while the guest runs, for about a second at a time.
///
/// With more than two members the copies vote on each block, and a repair rewrites the minority. Otherwise the
/// primary's copy is taken to be right. Copy 0 is the primary's, and the peers' follow.
final class Verification {
    /// The unit in which ranges that are holes on all disks are skipped.
    static final long SPAN_BYTES = 16 << 20;

    /// The unit of comparison. A guest's write to it waits meanwhile.
    private static final int PIECE_BYTES = 1 << 20;

    /// The unit of a vote, so that damage to two copies in one piece still leaves a majority.
    private static final int BLOCK_BYTES = 4096;

    /// A run ends after the piece in which it reaches this many ranges, which bounds its result.
    private static final int RANGES_MAX = 1024;

    private static final long DURATION_NANOS = TimeUnit.SECONDS.toNanos(1);

    private final PairDevice pair;
    private final List<AttachedPeer> peers;
    private final Optional<String> voter;
    private final boolean repair;
    private final List<ByteBuffer> buffers = new ArrayList<>();
    private final List<Side.Range> differing = new ArrayList<>();
    private final List<Side.Vote> votes = new ArrayList<>();

    /// @param voter the primary's member name if the copies vote
    /// @param repair whether to rewrite the copies that are wrong
    Verification(PairDevice pair, Optional<String> voter, boolean repair) {
        this.pair = pair;
        this.peers = pair.peersInSync();
        this.voter = voter;
        this.repair = repair;
    }

    /// Compares from an offset on.
    ///
    /// @param spansMax how many spans that hold data to compare at most
    Side.Verified run(long from, int spansMax) throws BlockException {
        if (peers.isEmpty() || from < 0) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot compare the disks: this needs "
                            + (voter.isEmpty() ? "a running pair" : "another member that is in sync"));
        }
        long began = System.nanoTime();
        long at = from;
        int spans = 0;
        while (at < pair.size()
                && spans < spansMax
                && differing.size() < RANGES_MAX
                && System.nanoTime() - began < DURATION_NANOS) {
            long end = Math.min(pair.size(), at + SPAN_BYTES);
            if (areAllZeroes(at, end - at)) {
                at = end;
                continue;
            }
            spans++;
            while (at < end && differing.size() < RANGES_MAX) {
                int length = (int) Math.min(PIECE_BYTES, end - at);
                compare(at, length);
                at += length;
            }
        }
        return new Side.Verified(at, pair.size(), differing, votes);
    }

    private boolean areAllZeroes(long offset, long length) throws BlockException {
        for (AttachedPeer peer : peers) {
            if (!pair.resyncIo(peer).areBothZeroes(offset, length)) {
                return false;
            }
        }
        return true;
    }

    private void compare(long offset, int length) throws BlockException {
        RangeLock ranges = pair.outOfSync().ranges;
        try (var _ = repair ? ranges.exclusive(offset, length) : ranges.shared(offset, length)) {
            List<@Nullable ByteBuffer> copies = read(offset, length);
            if (ReadVote.winner(copies, copies.size()) >= 0) {
                return;
            }
            if (voter.isEmpty()) {
                differing.add(new Side.Range(offset, length));
                // An unreadable copy of two is the wrong one.
                int right = copies.getFirst() == null ? 1 : 0;
                repair(offset, copies, right, List.of(1 - right));
                return;
            }
            for (int at = 0; at < length; at += BLOCK_BYTES) {
                List<@Nullable ByteBuffer> blocks = new ArrayList<>();
                for (ByteBuffer copy : copies) {
                    blocks.add(copy == null ? null : copy.slice(at, Math.min(BLOCK_BYTES, length - at)));
                }
                vote(offset + at, Math.min(BLOCK_BYTES, length - at), blocks);
            }
        }
    }

    /// Returns each copy of a range. The primary's is null if it cannot be read. A read error of a peer is thrown, and
    /// does not detach it.
    private List<@Nullable ByteBuffer> read(long offset, int length) throws BlockException {
        while (buffers.size() <= peers.size()) {
            // On the heap, because a background pass would use up direct memory long before a collection.
            buffers.add(ByteBuffer.allocate(PIECE_BYTES));
        }
        List<@Nullable ByteBuffer> copies = new ArrayList<>();
        ByteBuffer ours = buffers.getFirst().slice(0, length);
        copies.add(pair.localCopy.tryRead(offset, ours.duplicate()) == null ? ours : null);
        for (AttachedPeer peer : peers) {
            ByteBuffer theirs = buffers.get(copies.size()).slice(0, length);
            peer.gate.read(offset, theirs.duplicate());
            copies.add(theirs);
        }
        return copies;
    }

    private void vote(long offset, int length, List<@Nullable ByteBuffer> blocks) throws BlockException {
        int winner = ReadVote.winner(blocks, blocks.size() / 2 + 1);
        if (winner < 0) {
            add(new Side.Vote(offset, length, false, List.of()));
            return;
        }
        List<Integer> minority = IntStream.range(0, blocks.size())
                .filter(copy -> !Objects.equals(blocks.get(copy), blocks.get(winner)))
                .boxed()
                .toList();
        if (!minority.isEmpty()) {
            add(new Side.Vote(
                    offset,
                    length,
                    true,
                    minority.stream().map(this::member).sorted().toList()));
            repair(offset, blocks, winner, minority);
        }
    }

    private String member(int copy) {
        return copy == 0 ? voter.orElseThrow() : peers.get(copy - 1).member;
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

    /// Overwrites some copies with the right one, if this is a repair.
    private void repair(long offset, List<@Nullable ByteBuffer> copies, int right, List<Integer> wrong)
            throws BlockException {
        if (!repair) {
            return;
        }
        ByteBuffer content = Objects.requireNonNull(copies.get(right));
        pair.outOfSync().begin(offset, content.remaining());
        try {
            for (int copy : wrong) {
                if (copy == 0) {
                    pair.localCopy.gate.write(offset, content.duplicate(), WriteFlag.NONE);
                } else {
                    pair.resyncIo(peers.get(copy - 1)).overwrite(offset, content.duplicate());
                }
            }
        } finally {
            // A flush that begins before the write ends does not cover it.
            pair.outOfSync().add(offset, content.remaining());
        }
    }
}
