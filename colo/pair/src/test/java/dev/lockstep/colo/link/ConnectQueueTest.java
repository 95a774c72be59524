package dev.lockstep.colo.link;

import static dev.lockstep.colo.link.ConnectQueue.TURNS_MAX;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.Semaphore;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

@Timeout(60)
class ConnectQueueTest {
    private final ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor();
    private final Semaphore answers = new Semaphore(0);

    @AfterEach
    void endAttempts() {
        answers.release(TURNS_MAX);
        threads.close();
    }

    @Test
    void an_attempt_waits_for_a_turn_and_is_dropped_if_the_host_has_become_unreachable() throws Exception {
        ConnectQueue queue = new ConnectQueue(Duration.ofHours(1));
        takeAllTurns(queue);
        FutureTask<String> late = new FutureTask<>(() -> queue.run(ConnectQueueTest::reject, () -> "connected"));
        Thread waiter = Thread.ofVirtual().start(late);
        await().until(() -> waiter.getState() == Thread.State.WAITING);

        answers.release();

        Throwable failure = assertThrows(ExecutionException.class, late::get).getCause();
        assertEquals(
                BlockException.Kind.GONE,
                assertInstanceOf(BlockException.class, failure).kind());
        assertEquals("connected", queue.run(ConnectQueueTest::reject, () -> "connected"));
    }

    @Test
    void hung_attempts_lose_their_turns() throws Exception {
        ConnectQueue queue = new ConnectQueue(Duration.ofMillis(20));
        takeAllTurns(queue);

        assertEquals("connected", queue.run(() -> {}, () -> "connected"));
    }

    private void takeAllTurns(ConnectQueue queue) throws InterruptedException {
        Semaphore begun = new Semaphore(0);
        for (int turn = 0; turn < TURNS_MAX; turn++) {
            var _ = threads.submit(() -> queue.run(() -> {}, () -> {
                begun.release();
                answers.acquireUninterruptibly();
                return "connected";
            }));
        }
        begun.acquire(TURNS_MAX);
    }

    private static void reject() throws IOException {
        throw new IOException("the host does not respond");
    }
}
