package dev.lockstep.colo.primary;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class CopyShareTest {
    private final CopyShare share = new CopyShare();

    @Test
    void a_guest_is_left_as_much_time_as_a_burst_took() {
        share.enter();
        long began = System.nanoTime();
        await().until(() -> System.nanoTime() - began > TimeUnit.MILLISECONDS.toNanos(50));
        share.guestAsks();
        long ended = System.nanoTime();
        share.leave();
        share.enter();
        assertTrue(System.nanoTime() - ended >= ended - began);
    }

    @Test
    void a_long_burst_continues_only_while_the_guest_is_idle() throws InterruptedException {
        share.enter();
        long began = System.nanoTime();
        await().until(() -> System.nanoTime() - began > TimeUnit.MILLISECONDS.toNanos(50));
        share.enter();
        share.leave();
        long second = System.nanoTime();
        await().until(() -> System.nanoTime() - second > TimeUnit.MILLISECONDS.toNanos(50));
        share.guestAsks();
        Thread step = Thread.ofPlatform().start(share::enter);
        await().until(() -> step.getState() == Thread.State.WAITING);
        share.leave();
        step.join();
    }
}
