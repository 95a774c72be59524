package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.WriteFlag;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class DeclinedWritesTest {
    private static final int PAGE = 4096;
    private static final int DEPTH = 32;

    private static ByteBuffer page(int value) {
        return ByteBuffer.allocateDirect(PAGE).put(0, (byte) value);
    }

    @Test
    void a_deep_queue_is_written_during_a_sync_and_inline_writes_resume(@TempDir Path directory) throws IOException {
        Path path = directory.resolve("disk.raw");
        try (FileDevice file = FileDevice.create(FileOptions.of(path), DEPTH * PAGE)) {
            file.blockingWithInodeLock(() -> {
                assertFalse(file.writeNow(0, page(1)));
                writeAllPages(file);
                return null;
            });
            byte[] stored = Files.readAllBytes(path);
            for (int index = 0; index < DEPTH; index++) {
                assertEquals(index + 1, stored[index * PAGE]);
            }
            assertTrue(file.writeNow(0, page(1)));
        }
    }

    @Test
    void a_worker_starts_although_the_system_has_no_thread() throws InterruptedException {
        Executor exhausted = _ -> {
            throw new OutOfMemoryError("unable to create native thread");
        };
        Semaphore permits = new Semaphore(1);
        CountDownLatch started = new CountDownLatch(1);
        IoPool.start(exhausted, permits, started::countDown);
        assertTrue(started.await(1, TimeUnit.MINUTES));
        assertEquals(1, permits.availablePermits());
    }

    private static void writeAllPages(FileDevice file) {
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (int index = 0; index < DEPTH; index++) {
                int number = index;
                var _ = threads.submit(() -> {
                    file.write((long) number * PAGE, page(number + 1), WriteFlag.NONE);
                    return null;
                });
            }
        }
    }
}
