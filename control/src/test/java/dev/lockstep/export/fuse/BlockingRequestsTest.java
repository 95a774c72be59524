package dev.lockstep.export.fuse;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.unix.Descriptor;
import dev.lockstep.unix.LoopThreads;
import java.io.IOException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class BlockingRequestsTest {
    private static final int REQUEST_BYTES = 1 << 20;

    /// An export's own memory, and all of the shared budget.
    private static final int REQUESTS_MAX = 2 + BlockingRequests.SHARED_BYTES / REQUEST_BYTES;

    /// An export whose requests hang until its disk is released.
    private static final class HungExport implements AutoCloseable {
        private final Descriptor source = Descriptor.eventFd();
        private final LoopThreads threads = new LoopThreads(
                _ -> LoopThreads.Turn.ENDED,
                source.number(),
                Thread.ofPlatform().factory());
        private final BlockingRequests requests = new BlockingRequests(threads, REQUEST_BYTES);
        private final Semaphore disk = new Semaphore(0);
        private final Semaphore started = new Semaphore(0);

        HungExport() throws IOException {}

        /// Returns whether some more requests all reach the disk.
        boolean starts(int count) throws InterruptedException {
            Thread.startVirtualThread(() -> {
                for (int index = 0; index < count; index++) {
                    requests.start(REQUEST_BYTES, _ -> {}, _ -> {
                        started.release();
                        disk.acquireUninterruptibly();
                        return () -> {};
                    });
                }
            });
            return started.tryAcquire(count, 1, TimeUnit.MINUTES);
        }

        @Override
        public void close() {
            disk.release(REQUESTS_MAX);
            requests.awaitAll();
            // The loop ends in its first turn, and closes its descriptors.
            threads.start();
            source.close();
        }
    }

    @Test
    void a_hung_export_leaves_another_two_requests_and_returns_the_shared_memory() throws Exception {
        try (HungExport other = new HungExport()) {
            try (HungExport greedy = new HungExport()) {
                assertTrue(greedy.starts(REQUESTS_MAX));
                assertTrue(other.starts(2));
            }
            assertTrue(other.starts(REQUESTS_MAX - 2));
        }
    }
}
