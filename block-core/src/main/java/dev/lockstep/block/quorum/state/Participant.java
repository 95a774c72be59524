package dev.lockstep.block.quorum.state;

import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.jspecify.annotations.Nullable;

/// Storage that takes part in a [Ballot] and may hang: a child, or a copy of the state. Thread-safe.
public abstract class Participant {
    /// Storage whose file system has already timed out gets the time-out divided by this.
    static final int SUSPECT_DIVISOR = 10;

    /// The [System#nanoTime] since which each place is being opened.
    private static final Map<String, Long> OPENING = new ConcurrentHashMap<>();

    /// The calls that may outlive their callers. No call can be cancelled, and a late write would undo a newer one, so
    /// the storage stays offline while there are any.
    final AtomicInteger detachedCalls = new AtomicInteger();

    /// Why the storage receives no requests; null while it does.
    public volatile @Nullable BlockException offline;

    public final boolean isOnline() {
        return offline == null;
    }

    public final boolean isHung() {
        return detachedCalls.get() > 0;
    }

    /// Whether a call has timed out, and has still not returned.
    public final boolean isOverdue() {
        BlockException cause = offline;
        return cause != null && cause.kind() == Kind.TIMEOUT && isHung();
    }

    /// Whether a success here does not show that data is stored. A ballot always waits for such storage.
    public boolean isWriteOnly() {
        return false;
    }

    /// Whether a success here counts towards the number that a ballot needs.
    public boolean counts() {
        return !isWriteOnly();
    }

    /// Runs a call with a time-out, even if the storage is offline.
    public final void probe(Duration timeout, IoAction<IOException> call) throws BlockException {
        detachedCalls.incrementAndGet();
        BackgroundCall.runWithin(timeout, () -> {
            try {
                call.run();
            } catch (IOException e) {
                throw asBlockException(e);
            } finally {
                detachedCalls.decrementAndGet();
            }
        });
    }

    /// Runs a call that opens a file. If an earlier one of this process still hangs, its time counts too, because a
    /// server may open its quorum twice while it starts.
    public final void probeOpening(String place, Duration timeout, IoAction<IOException> call) throws BlockException {
        long now = System.nanoTime();
        long waited = now - OPENING.computeIfAbsent(place, _ -> now);
        probe(Duration.ofNanos(Math.max(timeout.toNanos() - waited, timeout.toNanos() / SUSPECT_DIVISOR)), () -> {
            try {
                FileCalls.run(call);
            } finally {
                OPENING.remove(place, now);
            }
        });
    }

    public static BlockException asBlockException(IOException error) {
        return error instanceof BlockException known
                ? known
                : new BlockException(Kind.IO, FileErrors.describe(error), error);
    }
}
