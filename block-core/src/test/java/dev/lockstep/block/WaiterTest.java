package dev.lockstep.block;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class WaiterTest {
    private final Waiter waiter = new Waiter();

    /// Only the longer wait begins without a timer.
    @ParameterizedTest
    @ValueSource(longs = {5_000_000, 300_000_000})
    void a_wait_that_nothing_wakes_ends_after_its_time_and_keeps_an_interrupt(long nanos) {
        long began = System.nanoTime();
        Thread.currentThread().interrupt();

        assertFalse(waiter.await(() -> false, nanos));

        assertTrue(Thread.interrupted());
        assertTrue(System.nanoTime() - began >= nanos);
    }

    @Test
    void a_long_wait_gets_a_timer_and_can_still_be_woken() throws InterruptedException {
        AtomicBoolean isDone = new AtomicBoolean();
        AtomicBoolean result = new AtomicBoolean();
        Thread thread = Thread.startVirtualThread(
                () -> result.set(waiter.await(isDone::get, Duration.ofHours(1).toNanos())));
        await().until(() -> thread.getState() == Thread.State.TIMED_WAITING);

        isDone.set(true);
        waiter.wake();

        thread.join();
        assertTrue(result.get());
    }

    @Test
    void no_wake_up_is_lost() {
        AtomicInteger ended = new AtomicInteger();
        for (int round = 1; round <= 10_000; round++) {
            int expected = round;
            Thread.startVirtualThread(() -> {
                ended.incrementAndGet();
                waiter.wake();
            });
            assertTrue(waiter.await(() -> ended.get() == expected, Waiter.UNLIMITED));
        }
        assertEquals(10_000, ended.get());
    }
}
