package dev.lockstep.block.copy;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.IOException;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;

class WorkersTest {
    private static final int MAX = 16;
    private static final int STEPS_MAX = 100_000;

    @Test
    void blocking_steps_start_exactly_the_maximum_number_of_workers() throws Exception {
        Set<Thread> workers = ConcurrentHashMap.newKeySet();
        AtomicInteger steps = new AtomicInteger();
        try (ExecutorService disk = Executors.newSingleThreadExecutor()) {
            Workers.Work work = () -> {
                workers.add(Thread.currentThread());
                awaitReply(disk);
                return steps.incrementAndGet() < STEPS_MAX && workers.size() < MAX;
            };
            new Workers(MAX, () -> work).run();
        }
        assertEquals(MAX, workers.size());
    }

    private static void awaitReply(ExecutorService disk) throws IOException {
        try {
            disk.submit(() -> {}).get();
        } catch (InterruptedException | ExecutionException e) {
            throw new IOException(e);
        }
    }
}
