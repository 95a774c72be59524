package dev.lockstep.block.quorum.state;

import dev.lockstep.block.RangeSet;
import dev.lockstep.block.intent.WriteIntentFile;
import java.io.DataInput;
import java.io.DataOutput;
import java.io.IOException;
import java.util.BitSet;
import java.util.List;
import java.util.function.UnaryOperator;

/// A set of byte ranges that consists of a list of exact ranges and a bitmap of whole regions. The two do not overlap.
///
/// All operations of [RangeSet] are exact. Only [#widen] and [#shrink] add bytes that were not given, and they stay
/// within the regions that the ranges touch. Not thread-safe.
public final class RegionSet extends RangeSet {
    /// The stored size of an exact range.
    public static final int RUN_BYTES = 2 * Long.BYTES;

    /// Limits the bitmap to 2 MiB of memory. Regions are larger than 4 MiB on a disk of more than 64 TiB.
    private static final int REGIONS_MAX = 1 << 24;

    private RangeSet exact = new RangeSet();
    private BitSet regions = new BitSet(0);
    private long regionBytes = WriteIntentFile.REGION_BYTES;

    /// The number of set bits, which [BitSet] would count again for each write.
    private int marked;

    public static RegionSet copyOf(RangeSet ranges) {
        RegionSet copy = new RegionSet();
        copy.addAll(ranges);
        return copy;
    }

    /// Returns the ranges that are not in the bitmap. The caller must not change them.
    public RangeSet exact() {
        return exact;
    }

    boolean hasBitmap() {
        return !regions.isEmpty();
    }

    @Override
    public boolean isEmpty() {
        return exact.isEmpty() && regions.isEmpty();
    }

    @Override
    public long count() {
        return exact.count() + marked * regionBytes;
    }

    @Override
    public List<Run> runs() {
        return (hasBitmap() ? within(0, Long.MAX_VALUE) : exact).runs();
    }

    @Override
    public int runCount() {
        return runs().size();
    }

    @Override
    public void clear() {
        adopt(new RegionSet());
    }

    @Override
    public boolean intersects(long first, long end) {
        return exact.intersects(first, end)
                || (hasBitmap()
                        && first < end
                        && !regions.get(index(first), index(end - 1) + 1).isEmpty());
    }

    @Override
    public Run next(long from) {
        int region = regions.nextSetBit(index(from));
        long first = exact.next(from).first();
        if (region >= 0) {
            first = Math.min(first, Math.max(from, region * regionBytes));
        }
        long end = first;
        while (isMarked(end) || exact.intersects(end, end + 1)) {
            end = isMarked(end)
                    ? regions.nextClearBit(index(end)) * regionBytes
                    : exact.next(end).end();
        }
        return new Run(first, end);
    }

    @Override
    public void add(long first, long end) {
        long from = isMarked(first) ? start(first) + regionBytes : first;
        long to = isMarked(end - 1) ? start(end - 1) : end;
        if (from < to) {
            Run known = exact.next(from);
            if (known.first() > from || known.end() < to) {
                unmark(index(from), index(to));
                exact.add(from, to);
            }
        }
    }

    @Override
    public void addAll(RangeSet other) {
        if (isEmpty() && other instanceof RegionSet same) {
            exact.addAll(same.exact);
            regions.or(same.regions);
            marked = same.marked;
            regionBytes = same.regionBytes;
        } else {
            super.addAll(other);
        }
    }

    @Override
    public long remove(long first, long end) {
        if (!hasBitmap() || first >= end) {
            return exact.remove(first, end);
        }
        moveToList(first);
        moveToList(end - 1);
        long whole = unmark(index(first), index(end)) * regionBytes;
        return whole + exact.remove(first, end);
    }

    /// Clears some bits, and returns how many of them were set.
    private int unmark(int first, int end) {
        int count = hasBitmap() ? regions.get(first, end).cardinality() : 0;
        regions.clear(first, end);
        marked -= count;
        return count;
    }

    private void moveToList(long offset) {
        if (isMarked(offset)) {
            unmark(index(offset), index(offset) + 1);
            exact.add(start(offset), start(offset) + regionBytes);
        }
    }

    /// Extends the exact ranges to whole regions, and moves those into the bitmap.
    ///
    /// @param allowed returns the part of some ranges that may be added
    public void widen(long diskBytes, UnaryOperator<RangeSet> allowed) {
        widen(hasBitmap() ? regionBytes : WriteIntentFile.REGION_BYTES, diskBytes, allowed);
    }

    private void widen(long leastRegionBytes, long diskBytes, UnaryOperator<RangeSet> allowed) {
        long bytes = Math.max(leastRegionBytes, 2 * Long.highestOneBit(Math.max(0, diskBytes - 1) / REGIONS_MAX));
        if (bytes != regionBytes) {
            exact = within(0, Long.MAX_VALUE);
            unmark(0, REGIONS_MAX);
            regionBytes = bytes;
        }
        RangeSet wide = new RangeSet();
        exact.runs().forEach(run -> wide.add(start(run.first()), Math.min(diskBytes, start(run.end() - 1) + bytes)));
        exact.addAll(allowed.apply(wide));
        for (Run run : exact.runs()) {
            int first = index(run.first() + bytes - 1);
            int end = index(run.end());
            if (first < end) {
                regions.set(first, end);
                marked += end - first;
                exact.remove(first * bytes, end * bytes);
            }
        }
    }

    /// Reduces the [#storedBytes] by at least an eighth, as [#widen] does, or else with larger regions.
    ///
    /// @return false if that is not possible; the set is then unchanged
    public boolean shrink(long diskBytes, UnaryOperator<RangeSet> allowed) {
        long goal = storedBytes() * 7 / 8;
        RegionSet wider = copyOf(this);
        wider.widen(diskBytes, allowed);
        while (wider.storedBytes() >= goal) {
            if ((long) wider.exact.runCount() * RUN_BYTES >= goal || wider.regionBytes >= diskBytes) {
                return false;
            }
            wider.widen(2 * wider.regionBytes, diskBytes, allowed);
        }
        adopt(wider);
        return true;
    }

    private void adopt(RegionSet other) {
        exact = other.exact;
        regions = other.regions;
        marked = other.marked;
        regionBytes = other.regionBytes;
    }

    /// Returns an upper bound for the stored size of the list and the bitmap, without their headers.
    public long storedBytes() {
        return (long) exact.runCount() * RUN_BYTES + Math.ceilDiv(codeBits(lowBits()), Byte.SIZE);
    }

    private long codeBits(int lowBits) {
        return marked * (lowBits + 1L) + ((regions.length() - marked) >> lowBits);
    }

    /// Returns the Rice parameter that gives the shortest code. With 0, the code is the bitmap itself.
    private int lowBits() {
        int bits = 0;
        while (codeBits(bits + 1) < codeBits(bits)) {
            bits++;
        }
        return bits;
    }

    /// Writes the bitmap, as a Rice code of the number of clear bits before each set bit.
    void writeBitmap(DataOutput out) throws IOException {
        int lowBits = lowBits();
        BitSet code = new BitSet();
        for (int from = 0, at = 0; from < regions.length(); ) {
            int gap = regions.nextSetBit(from) - from;
            from += gap + 1;
            at += gap >> lowBits;
            code.set(at++);
            for (int ones = gap & ((1 << lowBits) - 1); ones != 0; ones &= ones - 1) {
                code.set(at + Integer.numberOfTrailingZeros(ones));
            }
            at += lowBits;
        }
        byte[] bytes = code.toByteArray();
        out.writeLong(regionBytes);
        out.writeByte(lowBits);
        out.writeInt(bytes.length);
        out.write(bytes);
    }

    /// Reads what [#writeBitmap] has written.
    static RegionSet readBitmap(DataInput in) throws IOException {
        RegionSet set = new RegionSet();
        set.regionBytes = in.readLong();
        int lowBits = in.readUnsignedByte();
        int length = in.readInt();
        check(set.regionBytes > 0 && set.regionBytes <= Long.MAX_VALUE / REGIONS_MAX);
        check(lowBits < Integer.SIZE && length >= 0 && length <= StateLayout.SLOT_BYTES);
        byte[] bytes = new byte[length];
        in.readFully(bytes);
        BitSet code = BitSet.valueOf(bytes);
        for (int at = 0; at < code.length(); ) {
            int high = code.nextSetBit(at) - at;
            long region = set.regions.length() + ((long) high << lowBits);
            at += high + 1;
            for (int bit = 0; bit < lowBits; bit++) {
                region += code.get(at++) ? 1L << bit : 0;
            }
            check(region < REGIONS_MAX);
            set.regions.set((int) region);
            set.marked++;
        }
        return set;
    }

    private static void check(boolean isValid) throws IOException {
        if (!isValid) {
            throw new IOException("its bitmap of regions is invalid");
        }
    }

    private boolean isMarked(long offset) {
        return hasBitmap() && offset >= 0 && regions.get(index(offset));
    }

    private int index(long offset) {
        return Math.clamp(offset / regionBytes, 0, REGIONS_MAX);
    }

    private long start(long offset) {
        return offset / regionBytes * regionBytes;
    }
}
