package dev.lockstep.block.intent;

import java.util.BitSet;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;

/// Chooses the zones of a disk that its write-intent bitmap reserves. It does no I/O. Thread-safe.
///
/// Random writes over a large disk would each wait for a sync. A **burst** begins when writers have waited 120 ms
/// longer
/// than 10 % of the time. While that excess lasts, each mark reserves its **zone**, which is 1 GiB or at most 1/64 of
/// the
/// disk. A crash turns reserved regions into marked ones, so the burst ends, and all zones are released, as soon as
/// they save less than that share of the time.
final class ReservationPolicy {
    /// The excess of waiting from which marks reserve their zones.
    static final long BURST_NANOS = TimeUnit.MILLISECONDS.toNanos(120);

    /// Limits how long marks continue to reserve zones after the waits have become rare.
    private static final long EXCESS_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(200);

    private static final int ZONE_REGIONS_MAX = 256;
    private static final int ZONES_MIN = 64;

    /// Each nanosecond without a wait cancels this fraction of a nanosecond of waiting.
    private static final int IDLE_DIVISOR = 10;

    /// One slow sync counts as at most this much, so that a few of them begin no burst.
    private static final long WAIT_NANOS_MAX = TimeUnit.MILLISECONDS.toNanos(2);

    /// A zone is forgotten after a whole period without a new mark.
    private static final long PERIOD_NANOS = TimeUnit.SECONDS.toNanos(10);

    private final WriteIntentFile file;
    private final long zoneRegions;

    /// Guards the fields below, and the changes of the file's reservations.
    private final ReentrantLock lock = new ReentrantLock();

    private final BitSet reserved = new BitSet();

    /// The zones that received a mark while reserved, in this period, and in the previous one. The next burst reserves
    /// them at once, because a file system that writes back every few seconds would otherwise wait for each again.
    private BitSet used = new BitSet();

    private BitSet usedBefore = new BitSet();
    private long periodBeganNanos;

    /// The waiting that no idle time has cancelled yet.
    private long excessNanos;

    /// The number of syncs and their duration since `excessNanos` was last 0 outside a burst.
    private double syncs;

    private long waitedNanos;
    private long lastEndNanos;

    private boolean isBurst;
    private long reviewedNanos;
    private long marksSinceReview;

    ReservationPolicy(WriteIntentFile file, long nowNanos) {
        this.file = file;
        zoneRegions = Math.clamp(Long.highestOneBit(file.regions() / ZONES_MIN), 1, ZONE_REGIONS_MAX);
        lastEndNanos = nowNanos;
        periodBeganNanos = nowNanos;
    }

    /// Records a wait for a mark. Waits that overlap count once.
    ///
    /// @return whether a burst has begun. The caller then repeats [#review] until it has ended
    boolean recordWait(long beginNanos, long endNanos) {
        lock.lock();
        try {
            if (zoneRegions == 1) {
                return false;
            }
            excessNanos = Math.max(0, excessNanos - Math.max(0, beginNanos - lastEndNanos) / IDLE_DIVISOR);
            if (excessNanos == 0 && !isBurst) {
                forgetWaits();
            }
            long duration = Math.clamp(endNanos - beginNanos, 1, WAIT_NANOS_MAX);
            long added = Math.clamp(endNanos - lastEndNanos, 0, duration);
            excessNanos = Math.min(EXCESS_NANOS_MAX, excessNanos + added);
            waitedNanos += added;
            syncs += (double) added / duration;
            lastEndNanos = endNanos;
            if (isBurst || excessNanos < BURST_NANOS) {
                return false;
            }
            isBurst = true;
            beginInterval(endNanos);
            recentZones().stream().forEach(this::reserve);
            return true;
        } finally {
            lock.unlock();
        }
    }

    /// Records that a region receives a mark, and reserves its zone if writers wait too much.
    void recordMark(long region) {
        int zone = Math.toIntExact(region / zoneRegions);
        lock.lock();
        try {
            marksSinceReview++;
            if (excessNanos >= BURST_NANOS || reserved.get(zone)) {
                used.set(zone);
                reserve(zone);
            }
        } finally {
            lock.unlock();
        }
    }

    /// Releases the zones that are no longer worth their reservation, and returns whether the burst continues.
    boolean review(long nowNanos) {
        lock.lock();
        try {
            if (marksSinceReview * waitedNanos * IDLE_DIVISOR < syncs * (nowNanos - reviewedNanos)) {
                forgetWaits();
            }
            beginInterval(nowNanos);
            releaseExcept(isBurst ? recentZones() : new BitSet());
            return isBurst;
        } finally {
            lock.unlock();
        }
    }

    /// Releases all zones, and returns whether there were any.
    boolean endBurst() {
        lock.lock();
        try {
            boolean hadZones = !reserved.isEmpty();
            forgetWaits();
            releaseExcept(new BitSet());
            return hadZones;
        } finally {
            lock.unlock();
        }
    }

    private void forgetWaits() {
        isBurst = false;
        excessNanos = 0;
        waitedNanos = 0;
        syncs = 0;
    }

    private void beginInterval(long nowNanos) {
        reviewedNanos = nowNanos;
        marksSinceReview = 0;
        long periods = (nowNanos - periodBeganNanos) / PERIOD_NANOS;
        if (periods > 0) {
            usedBefore = periods == 1 ? used : new BitSet();
            used = new BitSet();
            periodBeganNanos += periods * PERIOD_NANOS;
        }
    }

    private BitSet recentZones() {
        BitSet recent = (BitSet) used.clone();
        recent.or(usedBefore);
        return recent;
    }

    private void reserve(int zone) {
        if (!reserved.get(zone)) {
            reserved.set(zone);
            file.reserve(firstRegion(zone), firstRegion(zone + 1));
        }
    }

    private void releaseExcept(BitSet kept) {
        reserved.stream()
                .filter(zone -> !kept.get(zone))
                .forEach(zone -> file.release(firstRegion(zone), firstRegion(zone + 1)));
        reserved.and(kept);
    }

    private long firstRegion(int zone) {
        return Math.min(file.regions(), zone * zoneRegions);
    }
}
