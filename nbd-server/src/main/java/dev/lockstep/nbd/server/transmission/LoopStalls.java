package dev.lockstep.nbd.server.transmission;

import java.time.Duration;

/// Keeps a step that normally returns at once from stalling an event loop for more than a tenth of its time. After a
/// stall, the step is not allowed for ten times as long. Confined to the loop.
final class LoopStalls {
    private static final long PAUSE_TO_STALL = 10;
    private static final long PAUSE_NANOS_MAX = 2_000_000_000;

    private final long stallNanos;
    private long beganNanos;
    private long pausedUntilNanos = System.nanoTime();

    /// @param stall the time above which a step has stalled
    LoopStalls(Duration stall) {
        stallNanos = stall.toNanos();
    }

    boolean allowsStep() {
        return System.nanoTime() - pausedUntilNanos >= 0;
    }

    void beginStep() {
        beganNanos = System.nanoTime();
    }

    void endStep() {
        long now = System.nanoTime();
        if (now - beganNanos > stallNanos) {
            pausedUntilNanos = now + Math.min(PAUSE_TO_STALL * (now - beganNanos), PAUSE_NANOS_MAX);
        }
    }
}
