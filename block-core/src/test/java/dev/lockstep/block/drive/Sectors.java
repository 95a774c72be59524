package dev.lockstep.block.drive;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.Extent;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.NavigableMap;
import java.util.Objects;
import java.util.TreeMap;
import java.util.random.RandomGenerator;

/// The contents of a [SimulatedFile], by sector number. The drive's lock guards them. The arrays never change.
@SuppressWarnings("ReferenceEquality") // Holes and allocated zeroes differ only by identity.
final class Sectors {
    static final byte[] HOLE = new byte[SECTOR_BYTES];
    static final byte[] ZERO = new byte[SECTOR_BYTES];
    static final byte[] STALE = new byte[SECTOR_BYTES];

    static {
        Arrays.fill(STALE, SimulatedFile.STALE_BYTE);
    }

    volatile long size;
    boolean flushHasFailed;

    private final byte[] initial;

    /// Each entry holds for all sectors up to the next entry.
    private final NavigableMap<Long, byte[]> runs = new TreeMap<>();

    /// The versions that each sector has had since the last flush, before its present one.
    private final NavigableMap<Long, List<byte[]>> earlier = new TreeMap<>();

    Sectors(byte[] initial, long size) {
        this.initial = initial;
        this.size = size;
        erase();
    }

    boolean isDevice() {
        return initial == STALE;
    }

    boolean isSparse() {
        return initial == HOLE;
    }

    void erase() {
        earlier.clear();
        runs.clear();
        runs.put(0L, initial);
        runs.put(Math.ceilDiv(size, SECTOR_BYTES), HOLE);
    }

    Sectors copy() {
        Sectors copy = new Sectors(initial, size);
        copy.runs.clear();
        copy.runs.putAll(runs);
        return copy;
    }

    byte[] get(long sector) {
        return Objects.requireNonNull(runs.floorEntry(sector)).getValue();
    }

    /// Returns the space that replacing a sector takes, which is negative for a new hole.
    int cost(long sector, byte[] next) {
        return (next == HOLE ? 0 : SECTOR_BYTES) - (get(sector) == HOLE ? 0 : SECTOR_BYTES);
    }

    /// Replaces a sector without a record of its old version.
    void put(long sector, byte[] next) {
        runs.putIfAbsent(sector + 1, get(sector));
        runs.put(sector, next);
    }

    /// Replaces a sector in the cache.
    void write(long sector, byte[] next) {
        byte[] old = get(sector);
        if (old != next) {
            earlier.computeIfAbsent(sector, _ -> new ArrayList<>()).add(old);
            put(sector, next);
        }
    }

    /// Returns the sector at `offset` with as much of `source` as fits into it.
    byte[] merge(long offset, ByteBuffer source) {
        byte[] merged = get(offset / SECTOR_BYTES).clone();
        int start = (int) (offset % SECTOR_BYTES);
        source.get(merged, start, Math.min(source.remaining(), SECTOR_BYTES - start));
        return merged;
    }

    void read(long offset, ByteBuffer target) {
        for (long at = offset; target.hasRemaining(); at = next(at)) {
            target.put(get(at / SECTOR_BYTES), (int) (at % SECTOR_BYTES), (int)
                    Math.min(target.remaining(), next(at) - at));
        }
    }

    /// Returns the offset of the following sector.
    static long next(long offset) {
        return (offset / SECTOR_BYTES + 1) * SECTOR_BYTES;
    }

    Extent firstExtent(long offset, long end) {
        boolean isHole = get(offset / SECTOR_BYTES) == HOLE;
        Extent.Kind kind = isHole ? Extent.Kind.HOLE : Extent.Kind.DATA;
        for (var run : runs.subMap(offset / SECTOR_BYTES, false, (end - 1) / SECTOR_BYTES, true)
                .entrySet()) {
            if ((run.getValue() == HOLE) != isHole) {
                return Extent.of(offset, run.getKey() * SECTOR_BYTES - offset, kind);
            }
        }
        return Extent.of(offset, end - offset, kind);
    }

    long allocatedBytesFrom(long offset) {
        long allocated = 0;
        for (long at = offset; at < size; ) {
            Extent extent = firstExtent(at, size);
            allocated += extent.kind() == Extent.Kind.HOLE ? 0 : extent.length();
            at = extent.end();
        }
        return allocated;
    }

    void resize(long bytes) {
        long end = Math.ceilDiv(bytes, SECTOR_BYTES);
        earlier.tailMap(end).clear();
        runs.tailMap(end).clear();
        runs.put(end, HOLE);
        size = bytes;
    }

    void flush() {
        earlier.clear();
    }

    /// Leaves any unflushed version in each sector, and returns the bytes that this frees.
    long loseCache(RandomGenerator random) {
        long freed = 0;
        for (var sector : earlier.entrySet()) {
            int version = random.nextInt(sector.getValue().size() + 1);
            if (version < sector.getValue().size()) {
                freed -= cost(sector.getKey(), sector.getValue().get(version));
                put(sector.getKey(), sector.getValue().get(version));
            }
        }
        earlier.clear();
        flushHasFailed = false;
        return freed;
    }
}
