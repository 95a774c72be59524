package dev.lockstep.runtime;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.slf4j.helpers.NOPLogger;

class LoopTest {
    private final AtomicInteger runs = new AtomicInteger();

    @Test
    void a_loop_that_is_stopped_during_its_first_delay_never_runs() {
        Loop loop = Loop.startAfter(Loop.UNTIL_WOKEN, "test", NOPLogger.NOP_LOGGER, this::count);

        loop.stop();
        loop.awaitStopped();

        assertEquals(0, runs.get());
    }

    @Test
    void an_interrupt_is_kept_and_does_not_end_the_wait_for_the_last_run() throws Exception {
        Semaphore mayEnd = new Semaphore(0);
        Loop loop = Loop.startAfter(Duration.ZERO, "test", NOPLogger.NOP_LOGGER, () -> {
            mayEnd.acquire();
            return count();
        });
        await().until(mayEnd::hasQueuedThreads);
        loop.stop();
        Thread waiter = Thread.currentThread();
        Task<?> release = Task.run("release", () -> {
            await().until(() -> waiter.getState() == Thread.State.TIMED_WAITING);
            mayEnd.release();
        });

        waiter.interrupt();
        loop.awaitStopped();

        assertTrue(Thread.interrupted());
        assertEquals(1, runs.get());
        var _ = release.await();
    }

    private Duration count() {
        runs.incrementAndGet();
        return Duration.ZERO;
    }
}
