package dev.lockstep.block.copy;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.RangeSet;
import dev.lockstep.block.RangeSet.Run;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import java.util.function.Predicate;

/// Schedules a background copy beside clients. The chunks of a step are copied in parallel while the previous step
/// is committed, so the drive writes one step while the page cache receives the next.
/// One thread at a time uses it.
///
/// A step during which a client has sent a request is followed by a pause of the same length.
public final class CopyPipeline {
    private static final int CHUNK_BYTES = 1 << 20;
    private static final int CHUNKS_IN_FLIGHT = 4;
    private static final int STEP_BYTES_MIN = 8 << 20;
    private static final int STEP_BYTES_MAX = 32 << 20;

    /// Steps grow while they take less than this, and shrink otherwise, so a slow drive has little to flush.
    private static final long STEP_NANOS = 100_000_000;

    private static final long PAUSE_NANOS_MAX = 500_000_000;

    /// Data with more runs is copied together with its narrowest holes, which costs less than more requests.
    private static final int DATA_RUNS_MAX = 128;

    private final LongSupplier clientRequests;
    private IoAction<BlockException> pendingCommit = () -> {};
    private int stepBytes = STEP_BYTES_MIN;

    /// The work of one step. Its functions run on virtual threads.
    ///
    /// @param ranges the bytes that the step covers
    /// @param data where the source or the target may have data; the other bytes need no copy
    /// @param copy copies a chunk, and returns whether it has
    /// @param commit receives the ranges without the chunks that were not copied, unless none remain
    public record Step(RangeSet ranges, RangeSet data, Predicate<Run> copy, Consumer<RangeSet> commit) {
        /// A step that only lets the previous one be committed.
        public static final Step NONE = new Step(new RangeSet(), new RangeSet(), _ -> false, _ -> {});
    }

    /// @param clientRequests counts the requests of clients
    public CopyPipeline(LongSupplier clientRequests) {
        this.clientRequests = clientRequests;
    }

    /// Returns how much data the next step should have.
    public int stepBytes() {
        return stepBytes;
    }

    /// Copies a step, and commits the previous one.
    public void run(Step step) throws BlockException {
        long began = System.nanoTime();
        long requests = clientRequests.getAsLong();
        Queue<Run> chunks = chunks(step);
        boolean hasData = !chunks.isEmpty();
        Queue<Run> skipped = new ConcurrentLinkedQueue<>();
        List<IoAction<BlockException>> calls = new ArrayList<>(List.of(pendingCommit));
        calls.addAll(Collections.nCopies(Math.min(CHUNKS_IN_FLIGHT, chunks.size()), () -> {
            for (Run chunk = chunks.poll(); chunk != null; chunk = chunks.poll()) {
                if (!step.copy.test(chunk)) {
                    skipped.add(chunk);
                }
            }
        }));
        pendingCommit = () -> {};
        BackgroundCall.runEach(calls, Duration.ZERO, IoAction::run);
        RangeSet copied = step.ranges.within(0, Long.MAX_VALUE);
        skipped.forEach(it -> copied.remove(it.first(), it.end()));
        if (!copied.isEmpty()) {
            pendingCommit = () -> step.commit.accept(copied);
        }
        long nanos = System.nanoTime() - began;
        if (hasData) {
            stepBytes = Math.clamp(nanos < STEP_NANOS ? 2L * stepBytes : stepBytes / 2, STEP_BYTES_MIN, STEP_BYTES_MAX);
        }
        if (clientRequests.getAsLong() != requests) {
            long until = System.nanoTime() + Math.min(nanos, PAUSE_NANOS_MAX);
            while (until - System.nanoTime() > 0 && !Thread.currentThread().isInterrupted()) {
                LockSupport.parkNanos(until - System.nanoTime());
            }
        }
    }

    private static Queue<Run> chunks(Step step) {
        Queue<Run> chunks = new ConcurrentLinkedQueue<>();
        for (Run data : step.data.cover(DATA_RUNS_MAX)) {
            for (Run run : step.ranges.within(data.first(), data.end()).runs()) {
                for (long at = run.first(), next; at < run.end(); at = next) {
                    next = Math.min(run.end(), (at / CHUNK_BYTES + 1) * CHUNK_BYTES);
                    chunks.add(new Run(at, next));
                }
            }
        }
        return chunks;
    }
}
