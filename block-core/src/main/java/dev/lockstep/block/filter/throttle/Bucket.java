package dev.lockstep.block.filter.throttle;

/// A leaky bucket that computes how long a request must wait. Not thread-safe.
///
/// Without bursts it holds the allowance for 0.1 s. With bursts it holds a whole burst; if that lasts longer than
/// one second, a second level drains at the burst rate and holds 0.1 s of it. A request of any size is admitted
/// while the bucket is not full, and the next one then waits longer.
final class Bucket {
    /// The capacity without bursts, in seconds of the rate.
    private static final double AT_ONCE = 0.1;

    private static final double NANOS = 1e9;

    private final Rate rate;
    private double level;
    private double burstLevel;
    private long lastNanos;

    Bucket(Rate rate, long nowNanos) {
        this.rate = rate;
        lastNanos = nowNanos;
    }

    /// Returns the nanoseconds until a request may be admitted; 0 if it may be admitted now.
    long waitNanos(long nowNanos) {
        if (!rate.isLimited()) {
            return 0;
        }
        leak(nowNanos);
        if (rate.burst() == 0) {
            return wait(level - rate.average() * AT_ONCE, rate.average());
        }
        double room = (double) rate.burst() * rate.burstSeconds();
        long average = wait(level - room, rate.average());
        return rate.burstSeconds() == 1
                ? average
                : Math.max(average, wait(burstLevel - rate.burst() * AT_ONCE, rate.burst()));
    }

    /// Charges an admitted request.
    void add(double amount) {
        level += amount;
        burstLevel += amount;
    }

    private void leak(long nowNanos) {
        double seconds = (nowNanos - lastNanos) / NANOS;
        lastNanos = nowNanos;
        level = Math.max(0, level - seconds * rate.average());
        burstLevel = Math.max(0, burstLevel - seconds * rate.burst());
    }

    private static long wait(double excess, long perSecond) {
        return excess <= 0 ? 0 : (long) Math.ceil(excess / perSecond * NANOS);
    }
}
