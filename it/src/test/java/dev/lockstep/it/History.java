package dev.lockstep.it;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Queue;
import java.util.Set;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Predicate;

/// Records a guest's writes and their times, so that a disk can be verified sector by sector afterwards.
///
/// Every write has a tag of its own, and fills each of its sectors with it. Writes may overlap and
/// run at the same time. A value is legal in a sector unless a write that was acknowledged, and
/// that began after the value's own write was acknowledged, must have replaced it. A write that was
/// never acknowledged may have happened or not, sector by sector.
public final class History {
    public static final int SECTOR = 512;

    /// The tag of a sector that was never written, and of one that was zeroed.
    static final long ZEROES = 0;

    /// The time at which an unacknowledged write is acknowledged.
    private static final long NEVER = Long.MAX_VALUE;

    private static final AtomicLong TAGS = new AtomicLong(1);

    private final Queue<Write> writes = new ConcurrentLinkedQueue<>();
    private final AtomicInteger count = new AtomicInteger();

    /// One write. All times come from the same monotonic clock.
    public static final class Write {
        final long tag;
        final long offset;
        final int length;
        final long beganNanos;
        private volatile long acknowledgedNanos = NEVER;

        Write(long tag, long offset, int length, long beganNanos) {
            this.tag = tag;
            this.offset = offset;
            this.length = length;
            this.beganNanos = beganNanos;
        }

        /// Records that the guest received a successful reply.
        public void acknowledged() {
            acknowledgedNanos = System.nanoTime();
        }

        /// Returns the data of this write.
        public ByteBuffer payload() {
            ByteBuffer bytes = ByteBuffer.allocateDirect(length);
            for (long sector = offset / SECTOR; bytes.hasRemaining(); sector++) {
                for (int word = 0; word < SECTOR / Long.BYTES; word += 2) {
                    bytes.putLong(tag).putLong(tag == ZEROES ? 0 : sector);
                }
            }
            return bytes.flip();
        }

        private boolean isAcknowledged() {
            return acknowledgedNanos != NEVER;
        }
    }

    /// The interval within which a checkpoint happened.
    public record Cut(long earliestNanos, long latestNanos) {
        /// A cut that follows every acknowledged write.
        public static final Cut AT_THE_END = new Cut(NEVER, NEVER);
    }

    /// Records a write that is about to be sent. Its range must be sector-aligned.
    public Write begin(long offset, int length) {
        return add(TAGS.getAndIncrement(), offset, length);
    }

    /// Records a write of zeroes that is about to be sent.
    public Write beginZero(long offset, int length) {
        return add(ZEROES, offset, length);
    }

    private Write add(long tag, long offset, int length) {
        Write write = new Write(tag, offset, length, System.nanoTime());
        writes.add(write);
        count.incrementAndGet();
        return write;
    }

    /// Returns the time of the last acknowledgement, in nanoseconds of the monotonic clock.
    public long lastAcknowledgedNanos() {
        return writes.stream()
                .filter(Write::isAcknowledged)
                .mapToLong(write -> write.acknowledgedNanos)
                .max()
                .orElseThrow();
    }

    public int size() {
        return count.get();
    }

    /// Verifies that a disk holds the primary guest's writes up to the cut, overlaid with the secondary guest's
    /// later writes. Returns a message for each incorrect sector.
    public static List<String> verify(ByteBuffer disk, History primary, History secondary, Cut cut) {
        int sectors = disk.capacity() / SECTOR;
        List<List<Write>> before = primary.bySector(sectors);
        List<List<Write>> since = secondary.bySector(sectors);
        List<String> findings = new ArrayList<>();
        for (int sector = 0; sector < sectors; sector++) {
            ByteBuffer bytes = disk.slice(sector * SECTOR, SECTOR);
            long tag = bytes.getLong(0);
            if (!isIntact(bytes, tag, sector)) {
                findings.add("sector %d is torn between writes".formatted(sector));
                continue;
            }
            Set<Long> legal = legal(before.get(sector), since.get(sector), cut);
            if (!legal.contains(tag)) {
                findings.add("sector %d holds tag %d; legal are %s".formatted(sector, tag, legal));
            }
        }
        return findings;
    }

    private static boolean isIntact(ByteBuffer bytes, long tag, long sector) {
        long second = tag == ZEROES ? 0 : sector;
        for (int at = 0; at < SECTOR; at += 2 * Long.BYTES) {
            if (bytes.getLong(at) != tag || bytes.getLong(at + Long.BYTES) != second) {
                return false;
            }
        }
        return true;
    }

    private static Set<Long> legal(List<Write> before, List<Write> since, Cut cut) {
        Set<Long> legal = new HashSet<>();
        before.add(new Write(ZEROES, 0, 0, Long.MIN_VALUE));
        before.getLast().acknowledgedNanos = Long.MIN_VALUE;
        boolean surelyReplaced = since.stream().anyMatch(w -> w.isAcknowledged() && w.beganNanos > cut.latestNanos());
        // A write is replaced by one that began after it was acknowledged.
        long replacedBefore = lastStart(before, later -> later.acknowledgedNanos < cut.earliestNanos());
        for (Write write : before) {
            if (!surelyReplaced && replacedBefore <= write.acknowledgedNanos && write.beganNanos < cut.latestNanos()) {
                legal.add(write.tag);
            }
        }
        long replacedSince = lastStart(since, later -> later.beganNanos > cut.latestNanos());
        for (Write write : since) {
            if (replacedSince <= write.acknowledgedNanos && write.acknowledgedNanos > cut.earliestNanos()) {
                legal.add(write.tag);
            }
        }
        return legal;
    }

    /// Returns when the last of the matching acknowledged writes began, or `Long.MIN_VALUE`.
    private static long lastStart(List<Write> writes, Predicate<Write> matching) {
        long last = Long.MIN_VALUE;
        for (Write write : writes) {
            if (write.isAcknowledged() && matching.test(write)) {
                last = Math.max(last, write.beganNanos);
            }
        }
        return last;
    }

    /// Returns the writes so far that cover each sector.
    private List<List<Write>> bySector(int sectors) {
        List<List<Write>> covering = new ArrayList<>();
        for (int sector = 0; sector < sectors; sector++) {
            covering.add(new ArrayList<>());
        }
        for (Write write : writes) {
            long end = (write.offset + write.length) / SECTOR;
            for (long sector = write.offset / SECTOR; sector < end; sector++) {
                covering.get((int) sector).add(write);
            }
        }
        return covering;
    }
}
