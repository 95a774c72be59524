package dev.lockstep.colo.disk;

import dev.lockstep.runtime.Notifier;
import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/// Finds local I/O that has exceeded its time-out. The I/O's own thread may be blocked in the kernel, so
/// another thread polls. Thread-safe.
public final class IoWatchdog {
    /// How many time-outs an operation may last, however often it is extended.
    private static final int TIMEOUTS_MAX = 6;

    private final long timeoutNanos;
    private final Set<Operation> running = ConcurrentHashMap.newKeySet();
    private final Notifier lateCompletions = new Notifier();

    /// The [System#nanoTime] before which no operation counts as having begun.
    private volatile long restartedNanos = System.nanoTime();

    /// The [System#nanoTime] of the last [#extend].
    private volatile long extendedNanos = restartedNanos;

    IoWatchdog(Duration timeout) {
        timeoutNanos = timeout.toNanos();
    }

    /// I/O in progress, which ends with [#close].
    public final class Operation implements AutoCloseable {
        private final long beganNanos = System.nanoTime();
        private final String subject;
        private volatile WatchedDisk.Failure range;

        /// Whether the operation has been reported or abandoned.
        private volatile boolean overdue;

        private Operation(String subject, WatchedDisk.Failure range) {
            this.subject = subject;
            this.range = range;
        }

        WatchedDisk.Failure range() {
            return range;
        }

        /// Records that the operation continues with a flush, whose failure concerns all earlier writes.
        void beginFlush() {
            range = WatchedDisk.Failure.NO_RANGE;
        }

        /// Describes the time-out.
        String reason() {
            return "%s: no answer within %d ms".formatted(subject, timeoutNanos / 1_000_000);
        }

        /// Records that nothing waits for the operation any more.
        void abandon() {
            overdue = true;
        }

        @Override
        public void close() {
            running.remove(this);
            if (overdue) {
                lateCompletions.signal();
            }
        }
    }

    /// Starts to watch an operation.
    ///
    /// @param subject the file or device, for messages
    Operation begin(String subject, WatchedDisk.Failure range) {
        Operation operation = new Operation(subject, range);
        running.add(operation);
        return operation;
    }

    /// Restarts the time-out of all operations.
    void restart() {
        restartedNanos = System.nanoTime();
    }

    /// Restarts the time-out of all operations, because a repair makes progress and any of them may wait for it. That
    /// is limited, so that repairs hide neither a request that hangs nor a drive that fails every read slowly.
    void extend() {
        extendedNanos = System.nanoTime();
    }

    /// Returns one of the operations that have exceeded the time-out since the last call.
    Optional<Operation> poll() {
        if (running.isEmpty() || System.nanoTime() - restartedNanos <= timeoutNanos) {
            return Optional.empty();
        }
        long now = System.nanoTime();
        int timeouts = now - extendedNanos <= timeoutNanos ? TIMEOUTS_MAX : 1;
        Operation found = null;
        for (Operation operation : running) {
            if (!operation.overdue && (now - operation.beganNanos) / timeouts > timeoutNanos) {
                operation.overdue = true;
                found = operation;
            }
        }
        return Optional.ofNullable(found);
    }

    /// Whether an operation that has exceeded the time-out, or was abandoned, is still running.
    boolean hasOverdueOperations() {
        return running.stream().anyMatch(operation -> operation.overdue);
    }

    void awaitOverdueOperations() {
        boolean _ = lateCompletions.awaitUninterruptibly(() -> !hasOverdueOperations(), Long.MAX_VALUE);
    }
}
