package dev.lockstep.unix;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import java.io.IOException;
import java.time.Duration;
import java.util.Queue;
import java.util.Random;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// Stresses a loop with events, wake-ups and jobs. The seed chooses them, but not how the threads interleave.
class LoopThreadsTest {
    private final Descriptor source = Descriptor.eventFd();
    private final Descriptor wakeUp = Descriptor.eventFd();
    private final Queue<Runnable> tasks = new ConcurrentLinkedQueue<>();
    private final Queue<Thread> started = new ConcurrentLinkedQueue<>();
    private final AtomicBoolean inTurn = new AtomicBoolean();
    private final Semaphore hung = new Semaphore(0);
    private volatile boolean violated;
    private volatile boolean ending;
    private volatile boolean lacksThreads;

    /// Only the leader changes it, without a lock.
    private int completed;

    @SuppressWarnings("NullAway.Init")
    private LoopThreads threads;

    LoopThreadsTest() throws IOException {}

    private void start(int followMillis) throws IOException {
        threads = new LoopThreads(
                this::turn,
                source.number(),
                task -> {
                    if (lacksThreads) {
                        throw new OutOfMemoryError("unable to create native thread");
                    }
                    Thread thread = Thread.ofPlatform().daemon().unstarted(task);
                    started.add(thread);
                    return thread;
                },
                followMillis);
        threads.start();
    }

    private LoopThreads.Turn turn(boolean maySleep) {
        if (inTurn.getAndSet(true) || !threads.isLeader(Thread.currentThread())) {
            violated = true;
        }
        boolean _ = threads.finishJobs();
        if (maySleep && tasks.isEmpty()) {
            boolean _ = source.awaitReadable(wakeUp);
        }
        source.clear();
        for (int count = 0; count < 2 && !tasks.isEmpty(); count++) {
            tasks.remove().run();
        }
        inTurn.set(false);
        return ending ? LoopThreads.Turn.ENDED : tasks.isEmpty() ? LoopThreads.Turn.IDLE : LoopThreads.Turn.BUSY;
    }

    private void submit(Runnable task, boolean asEvent) {
        tasks.add(task);
        if (asEvent) {
            source.signal();
        } else {
            wakeUp.signal();
            threads.wake();
        }
    }

    private void offer(Runnable work, Runnable then) {
        if (!threads.offer(work, then)) {
            violated = true;
        }
    }

    @AfterEach
    void end() throws InterruptedException {
        submit(() -> ending = true, false);
        hung.release(100);
        for (Thread thread : started) {
            assertTrue(thread.join(Duration.ofSeconds(30)), "a thread outlives its loop");
        }
        source.close();
        wakeUp.close();
        assertFalse(violated);
    }

    /// With the long time-out, a lost wake-up stops the loop. With the short one, followers end all the time.
    @ParameterizedTest
    @CsvSource({"3600000, false", "3600000, true", "1, false", "1, true"})
    void no_event_or_job_is_lost(int followMillis, boolean oneHangs) throws Exception {
        start(followMillis);
        if (oneHangs) {
            submit(() -> offer(hung::acquireUninterruptibly, () -> {}), true);
        }
        runRounds(Rounds.of(1500));
    }

    @Test
    void jobs_run_although_no_thread_can_be_started() throws Exception {
        start(3_600_000);
        lacksThreads = true;
        submit(() -> offer(hung::acquireUninterruptibly, () -> {}), true);
        runRounds(200);
    }

    @Test
    void an_idle_loop_returns_to_one_thread() throws Exception {
        start(10);
        for (int job = 0; job < 10; job++) {
            submit(() -> offer(hung::acquireUninterruptibly, () -> {}), true);
        }
        await().until(() -> hung.getQueueLength() == 10);
        hung.release(10);
        await().until(() -> started.stream().filter(Thread::isAlive).count() == 1);
        runRounds(10);
    }

    /// Waits after each few requests, so that no later event makes up for a lost one.
    private void runRounds(int rounds) throws InterruptedException {
        Random random = Seeds.scrambled(Seeds.next("LoopThreadsTest"));
        Semaphore done = new Semaphore(0);
        Runnable complete = () -> {
            completed++;
            done.release();
        };
        int total = 0;
        for (int round = 0; round < rounds; round++) {
            int requests = 1 + random.nextInt(4);
            for (int request = 0; request < requests; request++) {
                long nanos = random.nextInt(8) == 0 ? random.nextInt(200_000) : 0;
                Runnable job = () -> offer(() -> LockSupport.parkNanos(nanos), complete);
                submit(random.nextInt(4) == 0 ? complete : job, random.nextBoolean());
            }
            assertTrue(done.tryAcquire(requests, 1, TimeUnit.MINUTES), "round " + round);
            total += requests;
        }
        assertEquals(total, completed);
    }
}
