package dev.lockstep.block.filter.copybeforewrite;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.time.Duration;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Applies `cbw-timeout` to copies of old data. A copy that times out continues in the background, since a request
/// cannot be cancelled; [#awaitLate] waits for it.
final class CopyTimeout {
    private final Duration limit;
    private final Set<Thread> running = ConcurrentHashMap.newKeySet();

    /// @param limit zero for no time-out
    CopyTimeout(Duration limit) {
        this.limit = limit;
    }

    /// A copy of old data.
    @FunctionalInterface
    interface Copy {
        void run() throws BlockException;
    }

    /// Runs a copy and waits for it.
    ///
    /// @throws BlockException the copy's error, or `TIMEOUT`
    void await(Copy copy) throws BlockException {
        if (limit.isZero()) {
            copy.run();
            return;
        }
        AtomicReference<@Nullable BlockException> outcome =
                new AtomicReference<>(new BlockException(Kind.IO, "the copy ended unexpectedly"));
        Thread thread = Thread.ofVirtual().unstarted(() -> outcome.set(outcome(copy)));
        running.removeIf(other -> !other.isAlive());
        running.add(thread);
        thread.start();
        if (!ended(thread)) {
            throw new BlockException(Kind.TIMEOUT, "the copy took longer than %d s".formatted(limit.toSeconds()));
        }
        BlockException failure = outcome.get();
        if (failure != null) {
            throw failure.again();
        }
    }

    private static @Nullable BlockException outcome(Copy copy) {
        try {
            copy.run();
            return null;
        } catch (BlockException e) {
            return e;
        }
    }

    /// An interrupt does not end the wait; the interrupt status is preserved.
    private boolean ended(Thread thread) {
        long end = System.nanoTime() + limit.toNanos();
        boolean interrupted = false;
        try {
            while (true) {
                try {
                    return thread.join(Duration.ofNanos(Math.max(1, end - System.nanoTime())));
                } catch (InterruptedException _) {
                    interrupted = true;
                }
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /// Waits for all copies that timed out. No copy may start meanwhile.
    void awaitLate() {
        for (Thread thread : running) {
            while (thread.isAlive()) {
                boolean _ = ended(thread);
            }
        }
    }
}
