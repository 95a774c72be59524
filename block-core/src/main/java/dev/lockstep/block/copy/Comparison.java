package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Zeroes;
import dev.lockstep.block.copy.ChunkIterator.Piece;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.OptionalLong;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.LongAdder;

/// Compares the first bytes of two devices that have no writer. Ranges that both report as zero are not read.
public final class Comparison {
    private final Gate left;
    private final Gate right;
    private final CopyOptions options;
    private final ChunkIterator walk;
    private final AtomicLong firstDifference = new AtomicLong(Long.MAX_VALUE);
    private final LongAdder done = new LongAdder();

    /// Prepares a comparison of the first `length` bytes.
    public Comparison(Gate left, Gate right, long length, CopyOptions options) {
        this.left = left;
        this.right = right;
        this.options = options;
        walk = new ChunkIterator(left, length, options);
    }

    /// Runs the comparison. Call it once.
    ///
    /// @return the offset of the first differing byte, or empty if there is none
    public OptionalLong run() throws BlockException {
        new Workers(QueueDepths.threads(options.affordableWorkers(2)), this::worker).run();
        long first = firstDifference.get();
        return first == Long.MAX_VALUE ? OptionalLong.empty() : OptionalLong.of(first);
    }

    /// The number of bytes processed.
    public long doneBytes() {
        return done.sum();
    }

    private Workers.Work worker() {
        ByteBuffer buffer = CopyBuffers.allocate(2 * options.requestBytes());
        return () -> step(buffer);
    }

    /// Chunks come in order, so those after a difference can be skipped.
    private boolean step(ByteBuffer buffer) throws BlockException {
        Piece piece = walk.next();
        if (piece == null || piece.offset() > firstDifference.get()) {
            return false;
        }
        int max = options.requestBytes();
        ByteBuffer ours = buffer.slice(0, max);
        ByteBuffer theirs = buffer.slice(max, max);
        if (piece.zero()) {
            checkZero(piece, theirs);
        } else {
            int length = (int) piece.length();
            left.read(piece.offset(), ours.limit(length));
            right.read(piece.offset(), theirs.limit(length));
            int differing = ours.flip().mismatch(theirs.flip());
            if (differing >= 0) {
                differsAt(piece.offset() + differing);
            }
        }
        done.add(piece.length());
        return true;
    }

    private void checkZero(Piece piece, ByteBuffer buffer) throws BlockException {
        ChunkIterator other = new ChunkIterator(right, piece.offset(), piece.offset() + piece.length(), options);
        for (Piece part = other.next(); part != null; part = other.next()) {
            if (part.zero()) {
                continue;
            }
            right.read(part.offset(), buffer.clear().limit((int) part.length()));
            int at = Zeroes.firstOther(buffer.flip());
            if (at >= 0) {
                differsAt(part.offset() + at);
                return;
            }
        }
    }

    private void differsAt(long offset) {
        firstDifference.accumulateAndGet(offset, Math::min);
    }
}
