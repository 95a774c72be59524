package dev.lockstep.block.table;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.ArrayList;
import java.util.BitSet;
import java.util.List;

/// A cached part of an image file that contains table entries. Entries are read without a lock. The
/// rest of the page may be guest data; that is not kept current and is never written back.
public final class Page {
    /// The smallest QED cluster, so that a page never spans two QED tables.
    public static final int BYTES = 4096;

    private static final VarHandle WORD = MethodHandles.arrayElementVarHandle(long[].class);
    private static final long LOW = 0xffff_ffffL;

    private final long offset;
    private final Form form;
    private final long[] words = new long[BYTES / Long.BYTES];

    /// The indexes of the entries that changed since the page was read.
    private final BitSet changed = new BitSet();

    /// One bit for each sector whose space is reserved. Changed under the lock of [Pages].
    private volatile int reservedSectors;

    /// Whether the page was accessed since the last eviction scan. Races are harmless.
    private boolean used = true;

    /// The encoding of table entries.
    ///
    /// @param bytes the entry size, 4 or 8; entries are aligned to it
    public record Form(int bytes, ByteOrder order) {
        /// The high half of a word comes first if the order is big-endian.
        boolean isHigh(long place) {
            boolean first = (place & Integer.BYTES) == 0;
            return first == order.equals(ByteOrder.BIG_ENDIAN);
        }
    }

    /// @param offset the page's file offset
    Page(long offset, Form form, ByteBuffer content) {
        this.offset = offset;
        this.form = form;
        content.order(form.order()).asLongBuffer().get(words);
    }

    long offset() {
        return offset;
    }

    /// Returns the unsigned entry at a file offset.
    public long entry(long place) {
        if (!used) {
            used = true;
        }
        long word = (long) WORD.getVolatile(words, index(place));
        if (form.bytes() == Long.BYTES) {
            return word;
        }
        return form.isHigh(place) ? word >>> Integer.SIZE : word & LOW;
    }

    /// Changes the entry at a file offset. The caller holds the lock of [Pages].
    void entry(long place, long value) {
        int index = index(place);
        long word = value;
        if (form.bytes() == Integer.BYTES) {
            long there = words[index];
            word = form.isHigh(place) ? (value << Integer.SIZE) | (there & LOW) : (there & ~LOW) | (value & LOW);
        }
        WORD.setVolatile(words, index, word);
        changed.set((int) (place & (BYTES - 1)) / form.bytes());
    }

    /// Returns whether the space of the sector that contains a file offset is reserved.
    boolean isReserved(long place) {
        return (reservedSectors & sectorBit(place)) != 0;
    }

    void markReserved(long place) {
        int before = reservedSectors;
        reservedSectors = before | sectorBit(place);
    }

    private static int sectorBit(long place) {
        return 1 << ((int) (place & (BYTES - 1)) / SECTOR_BYTES);
    }

    private static int index(long place) {
        return (int) (place & (BYTES - 1)) / Long.BYTES;
    }

    /// Returns and clears the accessed flag.
    boolean takeUsed() {
        boolean was = used;
        used = false;
        return was;
    }

    /// Encodes the changed entries. Each buffer's position is its offset in the page. The caller holds
    /// the lock of [Pages].
    List<ByteBuffer> changed() {
        ByteBuffer bytes = ByteBuffer.allocate(BYTES).order(form.order());
        bytes.asLongBuffer().put(words);
        List<ByteBuffer> runs = new ArrayList<>();
        // Changed entries within one sector are written together: no sector has guest data between two entries.
        int sectorEntries = SECTOR_BYTES / form.bytes();
        for (int next = changed.nextSetBit(0); next >= 0; ) {
            int from = next;
            int to;
            do {
                to = changed.nextClearBit(next);
                next = changed.nextSetBit(to);
            } while (next >= 0 && next / sectorEntries == (to - 1) / sectorEntries);
            runs.add(bytes.duplicate().limit(to * form.bytes()).position(from * form.bytes()));
        }
        return runs;
    }
}
