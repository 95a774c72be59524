package dev.lockstep.unix;

import java.time.Duration;

/// Decides how long a thread polls for the next request before it sleeps. Waking a thread takes longer than a cached
/// read, so polling pays off while requests follow each other closely. Used by one thread.
public final class Spinner {
    /// A client with one request in flight takes about 25 us between requests, so twice that finds the next one.
    public static final Duration DEFAULT_SPIN = Duration.ofNanos(50_000);

    /// After a longer interval between two requests, a wake-up matters less, and the thread sleeps at once.
    static final long BUSY_GAP_NANOS = 300_000;

    private final long spinNanos;
    private final long busyGapNanos;
    private boolean idle;
    private boolean busyClient;
    private long idleSinceNanos;

    /// @param spin how long to poll if the process has several cores
    public Spinner(Duration spin) {
        this(affordableNanos(spin), BUSY_GAP_NANOS);
    }

    Spinner(long spinNanos, long busyGapNanos) {
        this.spinNanos = spinNanos;
        this.busyGapNanos = busyGapNanos;
    }

    /// Returns a spinner that polls after slow requests too.
    public static Spinner afterEveryRequest(Duration spin) {
        return new Spinner(affordableNanos(spin), Long.MAX_VALUE);
    }

    private static long affordableNanos(Duration spin) {
        return Runtime.getRuntime().availableProcessors() > 1 ? spin.toNanos() : 0;
    }

    /// Records that no request was found, and returns whether the caller should look again instead of sleeping.
    public boolean keepsPolling(long nowNanos) {
        if (!idle) {
            idle = true;
            idleSinceNanos = nowNanos;
        }
        Thread.onSpinWait();
        return busyClient && nowNanos - idleSinceNanos < spinNanos;
    }

    /// Records that a request was found.
    public void foundWork(long nowNanos) {
        if (idle) {
            idle = false;
            busyClient = nowNanos - idleSinceNanos < busyGapNanos;
        }
    }
}
