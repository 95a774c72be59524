package dev.lockstep.block.quorum.vote;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.quorum.state.Ballot;
import dev.lockstep.block.quorum.vote.FaultListener.Operation;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.Optional;
import java.util.function.Function;
import java.util.function.ObjLongConsumer;
import org.jspecify.annotations.Nullable;

/// What some children have returned for one range. Closing it frees the buffers.
public final class Readings implements AutoCloseable {
    private static final ByteBuffer ZEROES = ByteBuffer.allocate(0);

    private final List<Voter> asked;
    private final List<ByteBuffer> buffers;

    /// The data of each child, or null. Equal contents share a buffer, so that a vote compares their bytes only once.
    private final List<@Nullable ByteBuffer> contents = new ArrayList<>();

    /// Null if the children have reported zeroes, and were not read.
    private final @Nullable Ballot<Voter> ballot;

    /// Whether a call that has timed out may still use the buffers.
    boolean isInUse;

    private Readings(List<Voter> asked, List<ByteBuffer> buffers, @Nullable Ballot<Voter> ballot) {
        this.asked = asked;
        this.buffers = buffers;
        this.ballot = ballot;
        for (Voter voter : asked) {
            ByteBuffer data = ballot == null ? ZEROES : buffers.get(contents.size());
            int equal = contents.indexOf(data);
            contents.add(
                    voter.hasReconnected() || failure(voter) != null ? null : equal < 0 ? data : contents.get(equal));
        }
    }

    /// Reads a range. The others can time out once `enough` children have answered.
    public static Readings read(ChildIo io, List<Voter> asked, int enough, long offset, int length) {
        return read(
                asked,
                offset,
                length,
                (_, _) -> {},
                call -> io.hold(asked, enough, Operation.READ, offset, length, call));
    }

    /// Reads a range, and notes how long each child takes.
    static Readings timed(ChildIo io, List<Voter> asked, long offset, int length) {
        return read(
                asked,
                offset,
                length,
                Voter::noteRead,
                call -> io.hold(asked, 0, Operation.READ, offset, length, call));
    }

    /// Reads one child, unless that is slow, and notes how long it takes.
    public static Readings attempt(ChildIo io, Voter voter, long offset, int length) {
        return read(
                List.of(voter), offset, length, Voter::noteRead, call -> io.attemptRead(voter, offset, length, call));
    }

    private static Readings read(
            List<Voter> asked,
            long offset,
            int length,
            ObjLongConsumer<Voter> times,
            Function<Ballot.Call<Voter>, Ballot<Voter>> request) {
        List<ByteBuffer> buffers = new ArrayList<>(asked.size());
        List<PageCache.Reading> reads = new ArrayList<>(asked.size());
        for (Voter voter : asked) {
            ByteBuffer buffer = ChildIo.BUFFERS.take(length);
            buffers.add(buffer);
            reads.add(PageCache.inheriting(() -> {
                long began = System.nanoTime();
                voter.gate().read(offset, buffer.duplicate());
                times.accept(voter, System.nanoTime() - began);
            }));
        }
        Ballot.Call<Voter> call = (index, _) -> reads.get(index).run();
        return new Readings(asked, buffers, request.apply(call));
    }

    /// Returns the readings of a range of any length that is zero in all children. Its contents are empty buffers.
    public static Readings zeroes(List<Voter> asked) {
        return new Readings(asked, List.of(), null);
    }

    /// Returns a part of a child's data, or null if the child was not read.
    ///
    /// @param at relative to the start of the range
    @Nullable
    ByteBuffer of(Voter voter, long at, long length) {
        ByteBuffer all = asked.contains(voter) ? contents.get(asked.indexOf(voter)) : null;
        return all == null || length >= all.limit() ? all : all.slice((int) at, (int) length);
    }

    private @Nullable BlockException failure(Voter voter) {
        return ballot == null || !asked.contains(voter) ? null : ballot.failure(asked.indexOf(voter));
    }

    /// Whether a child has failed as it does for a bad sector, which a write may repair.
    public boolean isUnreadable(Voter voter) {
        BlockException failure = failure(voter);
        return failure != null && failure.kind() == Kind.IO && voter.isOnline();
    }

    /// Whether a call was abandoned.
    public boolean isLate() {
        return ballot != null && !ballot.isComplete();
    }

    /// Returns the data if some children have all returned the same, and otherwise null.
    public @Nullable ByteBuffer unanimous(List<Voter> among, long length) {
        ByteBuffer first = among.isEmpty() ? null : of(among.getFirst(), 0, length);
        return first != null && among.stream().skip(1).allMatch(it -> first.equals(of(it, 0, length))) ? first : null;
    }

    /// Returns the error if children have failed, and fewer than a number have answered.
    public Optional<BlockException> shortage(int needed) {
        return ballot == null
                        || ballot.succeeded().stream().filter(Voter::isMember).count() >= needed
                ? Optional.empty()
                : ballot.mostCommonFailure();
    }

    @Override
    public void close() {
        if (ballot != null && ballot.isComplete() && !isInUse) {
            buffers.forEach(ChildIo.BUFFERS::release);
        }
    }
}
