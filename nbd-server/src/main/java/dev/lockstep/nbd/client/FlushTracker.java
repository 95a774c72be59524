package dev.lockstep.nbd.client;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Pending;
import dev.lockstep.nbd.NbdProtocol;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;

/// Tracks whether a flush has covered every change that a server has acknowledged. Thread-safe.
final class FlushTracker {
    private final AtomicLong acknowledged = new AtomicLong();
    private final AtomicLong flushed = new AtomicLong();
    private final Runnable countChange = acknowledged::incrementAndGet;

    private final Runnable onLoss;

    /// @param onLoss called when a flush or an FUA request fails, which may have lost acknowledged changes
    FlushTracker(Runnable onLoss) {
        this.onLoss = onLoss;
    }

    boolean isFlushed() {
        return flushed.get() == acknowledged.get();
    }

    long flushed() {
        return flushed.get();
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
                        ? new Tracked(request, countChange, _ -> {})
                        : new Tracked(request, () -> {}, this::countFailure);
            default -> request;
        };
    }

    private void countFailure(BlockException cause) {
        // After an outage, the new connection is checked instead.
        if (!isFlushed() && cause.kind() != Kind.GONE) {
            onLoss.run();
        }
    }

    record Tracked(Pending request, Runnable onSuccess, Consumer<BlockException> onFailure) implements Pending {
        @Override
        public void await() throws BlockException {
            try {
                request.await();
            } catch (BlockException e) {
                onFailure.accept(e);
                throw e;
            }
            onSuccess.run();
        }
    }
}
