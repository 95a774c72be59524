package dev.lockstep.block.job;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.job.LiveJob.Status;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class JobGroupTest {
    private final JobGroup group = new JobGroup();
    private final AtomicInteger committed = new AtomicInteger();
    private final AtomicInteger aborted = new AtomicInteger();

    private LiveJob job(String id, boolean autoFinalize) {
        LiveWork work = new LiveWork() {
            @Override
            public void run(LiveJob job) {}

            @Override
            public void commit() {
                int _ = committed.incrementAndGet();
            }

            @Override
            public void abort() {
                int _ = aborted.incrementAndGet();
            }
        };
        JobTerms terms = new JobTerms(autoFinalize, false, 0, OnError.REPORT, OnError.REPORT, group);
        group.expect();
        return new LiveJob(id, "backup", terms, work, new ReadyListener());
    }

    /// One job waits for manual finalisation, and is then either finalised or cancelled.
    @ParameterizedTest
    @ValueSource(booleans = {true, false})
    void either_all_jobs_commit_or_all_abort(boolean finalized) throws Exception {
        LiveJob one = job("one", true);
        LiveJob other = job("other", false);
        one.start();
        other.start();
        await().atMost(Duration.ofMinutes(1))
                .until(() -> one.status() == Status.PENDING && other.status() == Status.PENDING);
        if (finalized) {
            other.finish();
        } else {
            other.cancel(true);
        }
        one.awaitEnd();
        other.awaitEnd();
        assertEquals(finalized ? 2 : 0, committed.get());
        assertEquals(finalized ? 0 : 2, aborted.get());
    }

    @Test
    void a_job_that_joins_a_failed_group_is_cancelled_without_an_error() throws Exception {
        LiveJob one = job("one", true);
        one.cancel(true);
        LiveJob other = job("other", true);
        other.start();
        other.awaitEnd();
        assertTrue(other.isCancelled());
        assertNull(other.error());
        assertEquals(1, aborted.get());
    }
}
