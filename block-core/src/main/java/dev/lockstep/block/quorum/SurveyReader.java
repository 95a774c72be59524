package dev.lockstep.block.quorum;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static dev.lockstep.block.quorum.Comparison.PAGE_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.ExtentLimit;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.quorum.Admission.Claim;
import dev.lockstep.block.quorum.QuorumEvent.Operation;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReferenceArray;

/// Reads the candidates of a [Survey], and the children that are online. A candidate that fails goes offline.
record SurveyReader(ChildIo io, List<Candidate> candidates) {
    /// A child with more unreadable blocks in one read has failed.
    private static final int BAD_BYTES_MAX = 16 * PAGE_BYTES;

    /// One range of one child. It reads as zeroes beyond the child's end.
    ///
    /// @param unread its bad blocks
    /// @param explained where the child is expected to differ
    record Copy(Candidate child, long offset, ByteBuffer data, RangeSet unread, RangeSet explained) {
        ByteBuffer sector(long at) {
            int index = (int) (at - offset);
            return data.slice(index, Math.min(SECTOR_BYTES, data.limit() - index));
        }

        boolean isRead(long sector) {
            return !unread.intersects(sector, sector + SECTOR_BYTES);
        }

        boolean isCurrent(long sector) {
            return !explained.intersects(sector, sector + sector(sector).limit());
        }
    }

    @FunctionalInterface
    private interface Query<T> {
        T run(Candidate child, Gate gate) throws BlockException;
    }

    /// Returns for how many bytes at the start of a range each child reports zeroes.
    List<Long> zeroBytes(long offset, long length) {
        return ask((_, gate) -> {
            long end = Math.min(gate.size(), offset + length);
            try {
                for (long at = offset; at < end; ) {
                    Extent extent = ExtentLimit.first(gate, at, end - at);
                    if (extent.kind() == Extent.Kind.DATA) {
                        return at - offset;
                    }
                    at = extent.end();
                }
                return length;
            } catch (BlockException _) {
                return 0L;
            }
        });
    }

    List<Copy> read(long offset, int length) {
        return ask((child, gate) -> {
            ByteBuffer data = ByteBuffer.allocate(length);
            RangeSet unread = new RangeSet();
            long size = child.claim == Claim.STRANGER ? gate.size() : Math.min(gate.size(), io.ledger.size());
            if (offset < size) {
                read(gate, offset, data.slice(0, (int) Math.min(length, size - offset)), unread);
            }
            if (!unread.isEmpty() && child.claim == Claim.STRANGER) {
                throw BlockException.at(Kind.IO, gate, "compare", offset, length, "it has bad blocks");
            }
            return new Copy(child, offset, data, unread, explained(child, size, offset, offset + length));
        });
    }

    private static void read(Gate gate, long offset, ByteBuffer target, RangeSet unread) throws BlockException {
        int length = target.limit();
        try {
            gate.read(offset, target.duplicate());
        } catch (BlockException e) {
            if (e.kind() != Kind.IO || unread.count() >= BAD_BYTES_MAX) {
                throw e;
            } else if (length <= PAGE_BYTES) {
                unread.add(offset, offset + length);
            } else {
                int half = Math.max(1, length / PAGE_BYTES / 2) * PAGE_BYTES;
                read(gate, offset, target.slice(0, half), unread);
                read(gate, offset + half, target.slice(half, length - half), unread);
            }
        }
    }

    private RangeSet explained(Candidate child, long size, long first, long end) {
        return io.ledger.query(() -> {
            if (child.claim == Claim.STRANGER) {
                return child.written.within(first, end);
            }
            // In another child's survey, a withheld write is a missed one.
            RangeSet before = candidates.contains(child) ? child.missedBefore : null;
            RangeSet known =
                    Objects.requireNonNullElse(before, child.voter.missed).within(first, end);
            known.addAll(child.voter.damaged.within(first, end));
            known.add(size, end);
            return known;
        });
    }

    /// Returns the answers of the children that do not fail.
    private <T> List<T> ask(Query<T> query) {
        List<Candidate> asked = new ArrayList<>();
        List<Participant> participants = new ArrayList<>();
        for (Voter voter : io.ledger.voters()) {
            Candidate known = voter.candidate;
            if (voter.isOnline() || (known != null && candidates.contains(known))) {
                asked.add(known == null ? new Candidate(voter, Claim.UNMODIFIED, null) : known);
                participants.add(voter.isAttached && asked.getLast().isOnline() ? voter : asked.getLast());
            }
        }
        var answers = new AtomicReferenceArray<T>(asked.size());
        Ballot<Participant> ballot = Ballot.hold(
                participants,
                Math.min(asked.size(), io.settings.threshold()),
                io.settings.ioTimeout(),
                (index, _) -> answers.set(
                        index,
                        query.run(asked.get(index), asked.get(index).voter.gate())));
        List<T> found = new ArrayList<>();
        for (int index = 0; index < asked.size(); index++) {
            Candidate child = asked.get(index);
            BlockException failure = ballot.failure(index);
            if (failure == null) {
                if (!child.voter.hasReconnected()) {
                    found.add(answers.get(index));
                }
            } else if (candidates.contains(child)) {
                child.offline = failure;
            } else if (!child.voter.isOnline()) {
                io.report(child.voter, Operation.FLUSH, failure, 0, io.ledger.size());
            }
        }
        return found;
    }
}
