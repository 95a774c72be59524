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

/// Finds the first nonzero byte in a range. Ranges that the device reports as zero are not read.
public final class ZeroSearch {
    private final Gate device;
    private final CopyOptions options;
    private final ChunkIterator walk;
    private final AtomicLong first = new AtomicLong(Long.MAX_VALUE);
    private final LongAdder done = new LongAdder();

    /// Prepares a search from `start` to `end`.
    public ZeroSearch(Gate device, long start, long end, CopyOptions options) {
        this.device = device;
        this.options = options;
        walk = new ChunkIterator(device, start, end, options);
    }

    /// Runs the search. Call it once.
    ///
    /// @return the offset of the first nonzero byte, or empty if there is none
    public OptionalLong run() throws BlockException {
        new Workers(QueueDepths.threads(options.affordableWorkers(1)), this::worker).run();
        long found = first.get();
        return found == Long.MAX_VALUE ? OptionalLong.empty() : OptionalLong.of(found);
    }

    /// The number of bytes processed.
    public long doneBytes() {
        return done.sum();
    }

    private Workers.Work worker() {
        ByteBuffer buffer = CopyBuffers.allocate(options.requestBytes());
        return () -> step(buffer);
    }

    private boolean step(ByteBuffer buffer) throws BlockException {
        Piece piece = walk.next();
        if (piece == null || piece.offset() > first.get()) {
            return false;
        }
        if (!piece.zero()) {
            device.read(piece.offset(), buffer.clear().limit((int) piece.length()));
            int at = Zeroes.firstOther(buffer.flip());
            if (at >= 0) {
                first.accumulateAndGet(piece.offset() + at, Math::min);
            }
        }
        done.add(piece.length());
        return true;
    }
}
