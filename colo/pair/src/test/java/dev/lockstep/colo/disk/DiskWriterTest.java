package dev.lockstep.colo.disk;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class DiskWriterTest {
    private final DiskWriter writer = new DiskWriter();
    private final Semaphore sync = new Semaphore(0);
    private final AtomicInteger cached = new AtomicInteger();

    private DiskWriter.Write write(boolean needsSync) {
        return new DiskWriter.Write() {
            @Override
            public boolean runCached() {
                if (!needsSync) {
                    cached.incrementAndGet();
                }
                return !needsSync;
            }

            @Override
            public void run() {
                if (needsSync) {
                    sync.acquireUninterruptibly();
                }
            }
        };
    }

    @Test
    void writes_that_need_a_sync_wait_together_and_delay_no_cached_write() {
        for (int i = 0; i < 8; i++) {
            writer.start(write(true));
        }
        writer.start(write(false));

        await().until(() -> cached.get() == 1 && sync.getQueueLength() == 8);
        sync.release(8);
    }

    @Test
    void batching_resumes_after_many_declined_writes() {
        for (int i = 0; i < 100; i++) {
            writer.start(write(true));
        }
        await().until(() -> sync.getQueueLength() == 100);
        sync.release(100);
        assertEquals(0, cached.get());

        for (int i = 0; i < 16; i++) {
            writer.start(write(false));
        }

        await().until(() -> cached.get() > 0);
    }
}
