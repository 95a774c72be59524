package dev.lockstep.colo.disk;

import dev.lockstep.block.file.BatchWorker;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;

/// Starts the write-back of large writes in the background, so that the drive works while more data arrives and the
/// next flush is short. Small writes stay cached, because they are often overwritten. Thread-safe.
final class EarlyWriteback {
    /// Below the size of the pieces in which the NBD server passes on a large write.
    private static final int LARGE_BYTES = 32 << 10;

    /// The interval in bytes, large enough for long requests to the drive.
    private static final int STEP_BYTES = 4 << 20;

    private final BatchWorker<Boolean> worker;
    private final AtomicLong writtenBytes = new AtomicLong();
    private final AtomicBoolean queued = new AtomicBoolean();

    /// @param start starts the write-back of all dirty pages, and may block
    EarlyWriteback(Runnable start) {
        worker = new BatchWorker<>(_ -> {
            queued.set(false);
            start.run();
        });
    }

    /// Counts a write. It does not block.
    void count(long bytes) {
        if (bytes >= LARGE_BYTES && writtenBytes.addAndGet(bytes) % STEP_BYTES < bytes && !queued.getAndSet(true)) {
            worker.submit(true);
        }
    }
}
