package dev.lockstep.colo.resync;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

class ResyncThrottleTest {
    private final ResyncThrottle throttle = new ResyncThrottle();

    @Test
    void a_resync_pauses_for_as_long_as_its_last_burst_took() throws BlockException {
        long began = throttle.enter(0);
        awaitMillis(50);
        throttle.noteGuestRequest();
        long ended = System.nanoTime();
        throttle.leave(began);
        assertTrue(throttle.enter(0) - ended >= ended - began);
    }

    @Test
    void a_long_burst_continues_only_while_the_guest_is_idle() throws Exception {
        long first = throttle.enter(0);
        awaitMillis(50);
        throttle.leave(throttle.enter(0));
        awaitMillis(50);
        throttle.noteGuestRequest();
        Future<Long> step = waitingStep();
        throttle.leave(first);
        step.get();
    }

    @Test
    void the_window_opens_with_fast_steps_and_closes_when_steps_queue() throws Exception {
        for (int step = 0; step < ResyncThrottle.STEPS_MAX; step++) {
            throttle.enter(0);
            throttle.leave(System.nanoTime());
        }
        for (int step = 0; step < ResyncThrottle.STEPS_MAX; step++) {
            throttle.enter(0);
        }
        for (int step = ResyncThrottle.STEPS_MAX; step > ResyncThrottle.STEPS_MIN; step--) {
            throttle.leave(System.nanoTime() - TimeUnit.MINUTES.toNanos(1));
        }
        Future<Long> step = waitingStep();
        throttle.leave(System.nanoTime());
        step.get();
    }

    @Test
    void a_step_that_waits_for_the_rate_follows_a_new_rate_and_a_cancellation() throws Exception {
        throttle.limitRate(1);
        throttle.leave(throttle.enter(1 << 20));
        Future<Long> step = waitingStep();
        throttle.limitRate(2);
        throttle.leave(step.get());
        Future<Long> cancelled = waitingStep();
        throttle.abort(new BlockException(BlockException.Kind.GONE, "cancelled"));
        assertThrows(ExecutionException.class, cancelled::get);
    }

    private Future<Long> waitingStep() {
        FutureTask<Long> step = new FutureTask<>(() -> throttle.enter(1 << 20));
        Thread thread = Thread.ofPlatform().start(step);
        await().until(() -> thread.getState() == Thread.State.TIMED_WAITING);
        return step;
    }

    private static void awaitMillis(int millis) {
        long began = System.nanoTime();
        await().until(() -> System.nanoTime() - began > TimeUnit.MILLISECONDS.toNanos(millis));
    }
}
