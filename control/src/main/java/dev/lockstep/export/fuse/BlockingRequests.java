package dev.lockstep.export.fuse;

import dev.lockstep.export.TransferBuffers;
import dev.lockstep.unix.LoopThreads;
import java.nio.ByteBuffer;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Consumer;

/// Runs those requests of one export that may block, and limits their memory. Only the loop's leader starts them.
///
/// While requests arrive one at a time, each runs on the thread that has read it, which saves two wake-ups. Others
/// get virtual threads, which switch more cheaply.
final class BlockingRequests {
    static final int SHARED_BYTES = 8 << 20;

    /// The memory that all exports of the process may use beyond their own, one permit for each byte. An export whose
    /// disk hangs can keep all of it, and the others then continue with their own.
    private static final Semaphore SHARED = new Semaphore(SHARED_BYTES);

    /// The least that a request takes of the memory, which limits their number.
    private static final int REQUEST_BYTES_MIN = 16 << 10;

    /// A client with two requests in flight hardly ever sends this many in a row that find no other.
    private static final int LONE_MIN = 8;

    private static final int ALL = Integer.MAX_VALUE;

    interface Work {
        /// Executes a request, and returns what sends its reply. Neither throws.
        Runnable run(ByteBuffer buffer);
    }

    private final LoopThreads threads;
    private final Semaphore own;

    /// Each running request takes one permit.
    private final Semaphore running = new Semaphore(ALL);

    /// The requests whose replies have not begun. A reply can cause the next request before it returns.
    private final AtomicInteger unanswered = new AtomicInteger();

    private int loneInARow;
    private boolean offered;

    /// @param requestBytesMax the size of the largest request, of which two can always run
    BlockingRequests(LoopThreads threads, int requestBytesMax) {
        this.threads = threads;
        own = new Semaphore(2 * requestBytesMax);
    }

    /// Starts a request, and waits while there is no memory for it.
    ///
    /// @param prepare fills the request's buffer, whose limit is `bytes`, before this returns
    void start(int bytes, Consumer<ByteBuffer> prepare, Work work) {
        int cost = Math.max(TransferBuffers.capacityFor(bytes), REQUEST_BYTES_MIN);
        Semaphore budget = reserve(cost);
        ByteBuffer buffer = TransferBuffers.take(bytes);
        prepare.accept(buffer);
        loneInARow = unanswered.getAndIncrement() == 0 ? Math.min(loneInARow + 1, LONE_MIN) : 0;
        running.acquireUninterruptibly();
        Runnable request = () -> {
            try {
                Runnable reply = work.run(buffer);
                unanswered.decrementAndGet();
                reply.run();
            } finally {
                TransferBuffers.giveBack(buffer);
                budget.release(cost);
                running.release();
            }
        };
        offered = loneInARow == LONE_MIN && threads.offer(request, () -> {});
        if (!offered) {
            Thread.startVirtualThread(request);
        }
    }

    /// Returns whether a request that was started since the last call runs on this thread after its turn.
    boolean takeOffer() {
        boolean taken = offered;
        offered = false;
        return taken;
    }

    private Semaphore reserve(int bytes) {
        if (own.tryAcquire(bytes)) {
            return own;
        }
        if (SHARED.tryAcquire(bytes)) {
            return SHARED;
        }
        own.acquireUninterruptibly(bytes);
        return own;
    }

    /// Waits until all requests have ended. No other can start afterwards.
    void awaitAll() {
        running.acquireUninterruptibly(ALL);
    }
}
