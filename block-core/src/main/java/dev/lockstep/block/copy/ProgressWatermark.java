package dev.lockstep.block.copy;

import dev.lockstep.block.copy.ChunkIterator.Content;
import dev.lockstep.block.copy.ChunkIterator.Piece;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.locks.ReentrantLock;

/// Tracks the offset up to which a copy is complete, while its chunks finish in any order.
final class ProgressWatermark {
    /// Guards the fields below.
    private final ReentrantLock lock = new ReentrantLock();

    /// The chunks that finished beyond the first unfinished one, by number.
    private final Map<Long, Piece> ahead = new HashMap<>();

    private long number;
    private volatile Reached reached = new Reached(0, 0);

    /// @param position the offset up to which the copy is complete
    /// @param leftOut how many bytes before it were skipped
    record Reached(long position, long leftOut) {
        private Reached after(Piece piece) {
            boolean left = piece.content() == Content.LEFT_OUT;
            return new Reached(piece.offset() + piece.length(), leftOut + (left ? piece.length() : 0));
        }
    }

    void done(Piece piece) {
        lock.lock();
        try {
            ahead.put(piece.number(), piece);
            for (Piece next = ahead.remove(number); next != null; next = ahead.remove(number)) {
                reached = reached.after(next);
                number++;
            }
        } finally {
            lock.unlock();
        }
    }

    Reached reached() {
        return reached;
    }
}
