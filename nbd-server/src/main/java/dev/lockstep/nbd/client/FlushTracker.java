package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Pending;
import dev.lockstep.nbd.NbdProtocol;
import java.util.concurrent.atomic.AtomicLong;

/// Tracks whether a flush has covered every change that a server has acknowledged. Thread-safe.
final class FlushTracker {
    private final AtomicLong acknowledged = new AtomicLong();
    private final AtomicLong flushed = new AtomicLong();
    private final Runnable countChange = acknowledged::incrementAndGet;

    /// Counts the failed flushes and FUA requests that may have lost acknowledged changes.
    final AtomicLong failures = new AtomicLong();

    boolean isFlushed() {
        return flushed.get() == acknowledged.get();
    }

    /// Returns the number of changes that a flush covers if it is sent after this call.
    long acknowledged() {
        return acknowledged.get();
    }

    /// Returns a request that records its success.
    ///
    /// @param covered the result of [#acknowledged] before the request was sent
    Pending track(Pending request, int command, int flags, long covered) {
        return switch (command) {
            case NbdProtocol.CMD_FLUSH ->
                new Tracked(request, () -> flushed.accumulateAndGet(covered, Math::max), this::countFailure);
            case NbdProtocol.CMD_WRITE, NbdProtocol.CMD_WRITE_ZEROES, NbdProtocol.CMD_TRIM ->
                (flags & NbdProtocol.CMD_FLAG_FUA) == 0
                        ? new Tracked(request, countChange, () -> {})
                        : new Tracked(request, () -> {}, this::countFailure);
            default -> request;
        };
    }

    private void countFailure() {
        if (!isFlushed()) {
            failures.incrementAndGet();
        }
    }

    private record Tracked(Pending request, Runnable onSuccess, Runnable onFailure) implements Pending {
        @Override
        public void await() throws BlockException {
            try {
                request.await();
            } catch (BlockException e) {
                onFailure.run();
                throw e;
            }
            onSuccess.run();
        }

        @Override
        public boolean succeedsWithin(long nanos) {
            boolean succeeded = request.succeedsWithin(nanos);
            if (succeeded) {
                onSuccess.run();
            }
            return succeeded;
        }
    }
}
