package dev.lockstep.colo.resync;

import java.util.OptionalLong;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/// Detects that many volumes of a host are attaching their secondaries, as after the loss of another host.
///
/// A surviving secondary accepts writes as soon as it is attached. Its resync can therefore wait, and leave the CPU to
/// the volumes that do not serve yet. Thread-safe.
public final class SessionBurst {
    /// The bursts of all volumes in this process.
    public static final SessionBurst SHARED = new SessionBurst();

    /// A burst has at least this many attachments, each during another or within [#GAP_NANOS] of the previous one.
    static final int ATTACHMENTS_MIN = 5;

    static final long GAP_NANOS = TimeUnit.MILLISECONDS.toNanos(300);

    /// The longest that a resync waits.
    private static final long DELAY_NANOS_MAX = TimeUnit.SECONDS.toNanos(5);

    /// The latest attachments. A race between two of them only makes the count smaller.
    private volatile Run run = new Run(0, 0);

    /// When the latest attachment of a burst began or ended.
    private volatile OptionalLong burstNanos = OptionalLong.empty();

    /// The attachments that have begun and not ended. They queue for their handshakes.
    private final AtomicInteger pending = new AtomicInteger();

    private record Run(int attachments, long lastNanos) {}

    /// Records that a primary begins to attach a secondary.
    public void attaching(long nanos) {
        Run before = run;
        boolean continues = pending.getAndIncrement() > 0 || nanos - before.lastNanos < GAP_NANOS;
        run = new Run(continues ? before.attachments + 1 : 1, nanos);
        if (run.attachments >= ATTACHMENTS_MIN) {
            burstNanos = OptionalLong.of(nanos);
        }
    }

    /// Records the end of an attachment, successful or not.
    public void attached(long nanos) {
        if (remainingNanos(nanos) > 0) {
            burstNanos = OptionalLong.of(nanos);
        }
        pending.decrementAndGet();
    }

    /// Whether there has been a burst in the last seconds, so that background work should not open connections.
    public boolean isRecent(long nanos) {
        OptionalLong last = burstNanos;
        return last.isPresent() && nanos - last.getAsLong() < DELAY_NANOS_MAX;
    }

    /// Returns for how long the present burst lasts at least; 0 if there is none.
    long remainingNanos(long nanos) {
        Run now = run;
        if (now.attachments < ATTACHMENTS_MIN) {
            return 0;
        }
        return pending.get() > 0 ? GAP_NANOS : Math.max(0, now.lastNanos + GAP_NANOS - nanos);
    }

    /// Waits until there is no burst, for a limited time.
    public void awaitEnd() {
        long deadline = System.nanoTime() + DELAY_NANOS_MAX;
        for (long now = System.nanoTime(); now - deadline < 0 && remainingNanos(now) > 0; now = System.nanoTime()) {
            LockSupport.parkNanos(this, remainingNanos(now));
        }
    }
}
