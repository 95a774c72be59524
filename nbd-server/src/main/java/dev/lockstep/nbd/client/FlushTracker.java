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
            case NbdProtocol.CMD_FLUSH -> new Tracked(request, () -> flushed.accumulateAndGet(covered, Math::max));
            case NbdProtocol.CMD_WRITE, NbdProtocol.CMD_WRITE_ZEROES, NbdProtocol.CMD_TRIM ->
                (flags & NbdProtocol.CMD_FLAG_FUA) == 0 ? new Tracked(request, countChange) : request;
            default -> request;
        };
    }

    private record Tracked(Pending request, Runnable onSuccess) implements Pending {
        @Override
        public void await() throws BlockException {
            request.await();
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
