package dev.lockstep.block.copy;

import java.util.concurrent.Semaphore;
import java.util.stream.Stream;

/// Makes workers take turns in the order of their chunks.
///
/// Chunks are numbered from 0 without gaps. Each worker has one at a time and passes its turn exactly once. The
/// waiting chunks are therefore at most one pool size apart, so each has its own slot in a ring and no thread is
/// woken needlessly.
final class WriteOrder {
    private final Semaphore[] ring;
    private volatile boolean ended;

    /// Creates an order for a number of workers. With fewer than two it never blocks.
    WriteOrder(int workers) {
        ring = Stream.generate(() -> new Semaphore(0)).limit(workers).toArray(Semaphore[]::new);
        pass(-1);
    }

    /// Waits for the turn of a chunk.
    ///
    /// @return false if the order has ended
    boolean await(long number) {
        if (ring.length <= 1) {
            return true;
        }
        place(number).acquireUninterruptibly();
        return !ended;
    }

    /// Ends the turn of a piece.
    void pass(long number) {
        if (ring.length > 1) {
            place(number + 1).release();
        }
    }

    /// Ends the order and releases all waiting workers.
    void end() {
        ended = true;
        for (Semaphore place : ring) {
            place.release(ring.length);
        }
    }

    private Semaphore place(long number) {
        return ring[(int) (number % ring.length)];
    }
}
