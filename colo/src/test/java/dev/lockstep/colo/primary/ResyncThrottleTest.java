package dev.lockstep.colo.primary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class ResyncThrottleTest {
    private final ResyncThrottle throttle = new ResyncThrottle();

    @Test
    void a_resync_pauses_for_as_long_as_its_last_burst_took() {
        throttle.enter();
        long began = System.nanoTime();
        await().until(() -> System.nanoTime() - began > TimeUnit.MILLISECONDS.toNanos(50));
        throttle.noteGuestRequest();
        long ended = System.nanoTime();
        throttle.leave();
        throttle.enter();
        assertTrue(System.nanoTime() - ended >= ended - began);
    }

    @Test
    void a_long_burst_continues_only_while_the_guest_is_idle() throws InterruptedException {
        throttle.enter();
        long began = System.nanoTime();
        await().until(() -> System.nanoTime() - began > TimeUnit.MILLISECONDS.toNanos(50));
        throttle.enter();
        throttle.leave();
        long second = System.nanoTime();
        await().until(() -> System.nanoTime() - second > TimeUnit.MILLISECONDS.toNanos(50));
        throttle.noteGuestRequest();
        Thread step = Thread.ofPlatform().start(throttle::enter);
        await().until(() -> step.getState() == Thread.State.WAITING);
        throttle.leave();
        step.join();
    }
}
