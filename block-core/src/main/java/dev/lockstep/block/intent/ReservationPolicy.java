package dev.lockstep.block.intent;

import java.util.BitSet;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;

/// Chooses the zones of a disk that its write-intent bitmap reserves. It does no I/O. Thread-safe.
///
/// Random writes over a large disk would each wait for a sync. A **burst** begins when writers have waited for 64
/// syncs, and for more than 10 % of the time. Each further mark then reserves its **zone**, which is 1 GiB or at most
/// 1/64 of the disk. A crash turns reserved regions into marked ones, so the burst ends, and all zones are released,
/// as soon as they save less than that share of the time.
final class ReservationPolicy {
    static final int BURST_SYNCS = 64;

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

    /// The zones in which a burst has marked a region in this period, and in the previous one. The next burst reserves
    /// them at once, because a file system that writes back every few seconds would otherwise wait for each again.
    private BitSet used = new BitSet();

    private BitSet usedBefore = new BitSet();
    private long periodBeganNanos;

    /// The waiting that no idle time has cancelled yet.
    private long excessNanos;

    /// The number of syncs and their duration since `excessNanos` was last 0. They stay as they are during a burst.
    private double syncs;

    private long waitedNanos;
    private long lastEndNanos;

    private long reviewedNanos;
    private long marksSinceReview;

    ReservationPolicy(WriteIntentFile file, long nowNanos) {
        this.file = file;
        zoneRegions = Math.clamp(Long.highestOneBit(file.regions() / ZONES_MIN), 1, ZONE_REGIONS_MAX);
        lastEndNanos = nowNanos;
        periodBeganNanos = nowNanos;
    }

    private boolean isBurst() {
        return syncs >= BURST_SYNCS;
    }

    /// Records a wait for a mark. Waits that overlap count once.
    ///
    /// @return whether a burst has begun. The caller then repeats [#review] until it has ended
    boolean recordWait(long beginNanos, long endNanos) {
        lock.lock();
        try {
            if (isBurst() || zoneRegions == 1) {
                return false;
            }
            excessNanos -= Math.max(0, beginNanos - lastEndNanos) / IDLE_DIVISOR;
            if (excessNanos < 0) {
                forgetWaits();
            }
            long duration = Math.clamp(endNanos - beginNanos, 1, WAIT_NANOS_MAX);
            long added = Math.clamp(endNanos - lastEndNanos, 0, duration);
            excessNanos += added;
            waitedNanos += added;
            syncs += (double) added / duration;
            lastEndNanos = endNanos;
            if (isBurst()) {
                beginInterval(endNanos);
                recentZones().stream().forEach(this::reserve);
            }
            return isBurst();
        } finally {
            lock.unlock();
        }
    }

    /// Records that a region receives a mark, and reserves its zone during a burst.
    void recordMark(long region) {
        int zone = Math.toIntExact(region / zoneRegions);
        lock.lock();
        try {
            if (isBurst()) {
                marksSinceReview++;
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
            releaseExcept(isBurst() ? recentZones() : new BitSet());
            return isBurst();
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
