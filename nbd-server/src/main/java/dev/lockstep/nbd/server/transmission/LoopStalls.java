package dev.lockstep.nbd.server.transmission;

/// Keeps slow disks from taking more than a tenth of an event loop's time for [RecordedWrites]. Each file has such a
/// limit too, but the volumes of one slow drive would add up. Confined to the loop.
final class LoopStalls {
    /// A longer tick has waited for a disk. Preemption and a garbage collection are usually shorter.
    private static final long STALL_NANOS = 20_000_000;

    private static final long PAUSE_TO_STALL = 10;
    private static final long PAUSE_NANOS_MAX = 2_000_000_000;

    private long beganNanos;
    private long pausedUntilNanos = System.nanoTime();

    boolean allowsCalls() {
        return System.nanoTime() - pausedUntilNanos >= 0;
    }

    void beginTick() {
        beganNanos = System.nanoTime();
    }

    void endTick() {
        long now = System.nanoTime();
        if (now - beganNanos > STALL_NANOS) {
            pausedUntilNanos = now + Math.min(PAUSE_TO_STALL * (now - beganNanos), PAUSE_NANOS_MAX);
        }
    }
}
