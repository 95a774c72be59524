package dev.lockstep.block.copy;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Simulation;
import dev.lockstep.block.Uninterruptible;
import dev.lockstep.block.file.ThreadWaits;
import java.io.IOException;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;

/// A pool of threads that work until a task is done or one of them fails.
///
/// It starts with one thread per core, or a multiple where the cores are contended. That is fastest for cached
/// data: more threads would contend for the kernel's file lock and evict each other's buffers from the CPU cache. A
/// worker that keeps blocking starts another.
final class Workers {
    /// The work of one thread.
    interface Work {
        /// Does the next step.
        ///
        /// @return false if none is left
        boolean step() throws IOException;

        /// Waits for this worker's requests in flight, after its last step.
        default void end() {}
    }

    private static final int CORES = Runtime.getRuntime().availableProcessors();

    /// A worker that blocks in this many consecutive steps starts another. Lock contention in the kernel causes
    /// occasional blocking, but not in every step.
    private static final int WAITS_IN_A_ROW = 3;

    private final int max;
    private final int perCore;
    private final Supplier<Work> work;
    private final AtomicInteger begun = new AtomicInteger();
    private final ConcurrentLinkedQueue<Thread> threads = new ConcurrentLinkedQueue<>();
    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();

    /// Creates a pool of at most `max` threads, each with its own [Work].
    Workers(int max, Supplier<Work> work) {
        this(max, 1, work);
    }

    /// @param perCore the initial number of threads per core
    Workers(int max, int perCore, Supplier<Work> work) {
        this.max = max;
        this.perCore = perCore;
        this.work = work;
    }

    /// Runs the workers to their end.
    ///
    /// @throws BlockException the first failure, or the cause given to [#stop]
    void run() throws BlockException {
        if (Simulation.isActive()) {
            // The caller is the only worker.
            begun.set(max);
            loop();
        }
        for (int i = 0; i < perCore * CORES; i++) {
            begin();
        }
        // A worker that starts another does so before it ends, so none is missed.
        for (Thread next = threads.poll(); next != null; next = threads.poll()) {
            Uninterruptible.join(next);
        }
        BlockException cause = failure.get();
        if (cause != null) {
            throw cause;
        }
    }

    /// Prevents further steps. The first cause is kept.
    void stop(BlockException cause) {
        failure.compareAndSet(null, cause);
    }

    private void begin() {
        if (begun.get() < max) {
            int number = begun.getAndIncrement();
            if (number < max) {
                threads.add(Thread.ofPlatform().name("copy-" + number).start(this::loop));
            }
        }
    }

    private void loop() {
        try {
            Work mine = work.get();
            try {
                int inARow = 0;
                long waits = ThreadWaits.count();
                while (failure.get() == null && mine.step()) {
                    long before = waits;
                    waits = ThreadWaits.count();
                    inARow = waits == before ? 0 : inARow + 1;
                    if (inARow == WAITS_IN_A_ROW) {
                        inARow = 0;
                        begin();
                    }
                }
            } finally {
                mine.end();
            }
        } catch (BlockException e) {
            stop(e);
        } catch (IOException e) {
            stop(new BlockException(Kind.IO, String.valueOf(e.getMessage()), e));
        } catch (RuntimeException | Error e) {
            stop(new BlockException(Kind.IO, "the copy failed: " + e, e));
        }
    }
}
