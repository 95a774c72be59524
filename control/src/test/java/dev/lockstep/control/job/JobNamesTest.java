package dev.lockstep.control.job;

import static java.util.Objects.requireNonNull;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.qmp.QmpException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;

/// Tests that a job ID belongs to at most one job at a time.
class JobNamesTest {
    /// Runs until the test ends it.
    private static final class Work implements LiveWork {
        private final CountDownLatch end = new CountDownLatch(1);
        private int aborts;

        @Override
        public void run(LiveJob job) throws BlockException {
            try {
                end.await();
            } catch (InterruptedException e) {
                throw new AssertionError(e);
            }
        }

        @Override
        public void commit() {}

        @Override
        public void abort() {
            aborts++;
        }
    }

    @Test
    void a_job_id_can_be_reused_right_after_the_completion_event() throws Exception {
        AtomicReference<Thread> client = new AtomicReference<>();
        JobCommands jobs = new JobCommands((event, _) -> {
            if (event.equals("BLOCK_JOB_COMPLETED")) {
                Thread clientThread = requireNonNull(client.get());
                clientThread.start();
                await().until(() -> clientThread.getState() == Thread.State.WAITING || !clientThread.isAlive());
            }
        });
        FutureTask<Boolean> reuse = new FutureTask<>(() -> {
            jobs.requireUnused("j");
            jobs.promise("j");
            return true;
        });
        client.set(new Thread(reuse));
        Work work = new Work();
        work.end.countDown();
        jobs.start("j", "mirror", JobTerms.ALONE, work, List.of());
        assertTrue(reuse.get());
    }

    /// Two clients start jobs with the same ID concurrently, after both have found the ID unused.
    @Test
    void the_second_job_is_cancelled() throws Exception {
        JobCommands jobs = new JobCommands((_, _) -> {});
        Work first = new Work();
        Work second = new Work();
        jobs.start("j", "mirror", JobTerms.ALONE, first, List.of());
        QmpException refusal =
                assertThrows(QmpException.class, () -> jobs.start("j", "mirror", JobTerms.ALONE, second, List.of()));
        assertEquals("Job ID 'j' already in use", refusal.description());
        assertEquals(1, second.aborts);
        first.end.countDown();
        await().atMost(Duration.ofMinutes(1)).untilAsserted(() -> assertDoesNotThrow(() -> jobs.requireUnused("j")));
        assertEquals(0, first.aborts);
    }
}
