package dev.lockstep.colo.disk;

import dev.lockstep.block.WriteBatch;
import dev.lockstep.block.file.BatchWorker;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;

/// Executes the cached writes of one replica that an event loop has not, in batches on one thread. They exclude each
/// other anyway, and a hung disk blocks only this thread. Thread-safe.
///
/// A write that needs a read or a sync first gets a virtual thread, so that it delays no other write.
final class DiskWriter {
    /// After this many declined writes in a row, as with direct I/O, only one write in as many is tried.
    private static final int DECLINED_MAX = 16;

    /// A write. It runs on its own thread if [#runCached] returns false.
    interface Write extends Runnable {
        /// Completes the write, with success or failure, unless the disk declines it.
        boolean runCached();
    }

    private final BatchWorker<Write> worker = new BatchWorker<>(this::execute);
    private final AtomicInteger declined = new AtomicInteger();

    /// Starts a write. It does not block.
    void start(Write write) {
        if (declined.get() >= DECLINED_MAX && declined.incrementAndGet() % DECLINED_MAX != 0) {
            Thread.startVirtualThread(write);
        } else {
            worker.submit(write);
        }
    }

    private void execute(List<Write> batch) {
        List<Write> rest = WriteBatch.run(batch, Write::runCached);
        declined.updateAndGet(count -> rest.size() < batch.size() ? 0 : Math.min(count + rest.size(), DECLINED_MAX));
        rest.forEach(Thread::startVirtualThread);
    }
}
