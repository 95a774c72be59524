package dev.lockstep.block.copy;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import dev.lockstep.block.copy.CopyPipeline.Step;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;

class CopyPipelineTest {
    private static final int MIB = 1 << 20;

    private final AtomicLong requests = new AtomicLong();
    private final CopyPipeline pipeline = new CopyPipeline(requests::get);

    @Test
    void the_next_step_commits_the_holes_and_the_chunks_that_were_copied() throws BlockException {
        List<Run> committed = new CopyOnWriteArrayList<>();
        RangeSet ranges = RangeSet.of(0, 8 * MIB);

        pipeline.run(new Step(
                ranges, RangeSet.of(MIB, 3 * MIB), it -> it.first() == MIB, it -> committed.addAll(it.runs())));
        assertEquals(List.of(), committed);
        pipeline.run(Step.NONE);
        pipeline.run(Step.NONE);

        assertEquals(List.of(new Run(0, 2 * MIB), new Run(3 * MIB, 8 * MIB)), committed);
    }

    @Test
    void a_commit_overlaps_the_next_copy() throws BlockException {
        AtomicBoolean isCopying = new AtomicBoolean();
        RangeSet ranges = RangeSet.of(0, MIB);

        pipeline.run(new Step(ranges, ranges, _ -> true, _ -> await().untilTrue(isCopying)));
        pipeline.run(new Step(ranges, ranges, _ -> isCopying.getAndSet(true), _ -> {}));
    }

    @Test
    void steps_grow_while_they_are_quick_and_shrink_after_a_slow_commit() throws BlockException {
        RangeSet ranges = RangeSet.of(0, MIB);
        Step quick = new Step(ranges, ranges, _ -> true, _ -> {});
        await().until(() -> {
            pipeline.run(quick);
            return pipeline.stepBytes() == 32 * MIB;
        });

        pipeline.run(new Step(
                ranges,
                ranges,
                _ -> true,
                _ -> await().pollDelay(Duration.ofMillis(100)).until(() -> true)));
        pipeline.run(quick);

        assertTrue(pipeline.stepBytes() < 32 * MIB);
    }

    @Test
    void a_client_gets_as_much_time_as_the_step_took() throws BlockException {
        Duration copying = Duration.ofMillis(50);
        RangeSet ranges = RangeSet.of(0, MIB);
        long began = System.nanoTime();

        pipeline.run(new Step(
                ranges,
                ranges,
                _ -> {
                    await().pollDelay(copying).until(() -> requests.incrementAndGet() > 0);
                    return true;
                },
                _ -> {}));

        assertTrue(System.nanoTime() - began >= 2 * copying.toNanos());
    }
}
