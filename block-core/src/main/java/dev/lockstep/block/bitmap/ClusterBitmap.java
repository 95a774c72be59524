package dev.lockstep.block.bitmap;

import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReferenceArray;
import java.util.stream.LongStream;
import org.jspecify.annotations.Nullable;

/// A sparse, thread-safe bitmap.
///
/// Each bit changes atomically; an operation on a range is not atomic as a whole. Setting a bit happens before any
/// read that finds it set.
///
/// Memory is allocated in pieces of 64 Ki bits (8 KiB), plus a table of 4 to 8 bytes a piece. A piece that was
/// never set, or that one call set entirely, takes no memory and is skipped in one step. 16 TiB in clusters of 64
/// KiB take from 32 KiB to 32 MiB.
public final class ClusterBitmap {
    private static final int PIECE_BITS_LOG2 = 16;
    private static final long PIECE_BITS = 1L << PIECE_BITS_LOG2;
    private static final int PIECE_WORDS = 1 << (PIECE_BITS_LOG2 - 6);
    private static final VarHandle WORD = MethodHandles.arrayElementVarHandle(long[].class);

    /// Shared by all pieces that one call set entirely. Copied before a bit of it is cleared.
    private static final long[] FULL =
            LongStream.generate(() -> -1).limit(PIECE_WORDS).toArray();

    private final long size;
    private final AtomicLong count = new AtomicLong();
    private volatile AtomicReferenceArray<long @Nullable []> pieces;

    /// Creates a bitmap of `size` clear bits.
    public ClusterBitmap(long size) {
        if (size < 0 || size > PIECE_BITS * Integer.MAX_VALUE / 2) {
            throw new IllegalArgumentException("a bitmap of %d bits".formatted(size));
        }
        this.size = size;
        this.pieces = emptyTable();
    }

    /// Returns a copy with `size` bits, of which the additional ones are clear.
    public ClusterBitmap enlarged(long size) {
        ClusterBitmap copy = new ClusterBitmap(size);
        copy.setAll(this);
        return copy;
    }

    /// The number of bits.
    public long size() {
        return size;
    }

    /// The number of set bits.
    public long count() {
        return count.get();
    }

    /// Whether bit `index` is set.
    public boolean get(long index) {
        return (word(checked(index)) >>> index & 1) != 0;
    }

    /// Sets a bit. Returns whether this call changed it.
    public boolean set(long index) {
        return set(index, index + 1) == 1;
    }

    /// Clears a bit. Returns whether this call changed it.
    public boolean clear(long index) {
        return clear(index, index + 1) == 1;
    }

    /// Sets the bits in `[from, to)`. Returns how many of them this call changed.
    public long set(long from, long to) {
        checkRange(from, to);
        long changed = 0;
        for (long at = from; at < to; at = nextPiece(at)) {
            if (coversPiece(at, to) && pieces.compareAndSet(pieceIndex(at), null, FULL)) {
                changed += PIECE_BITS;
            } else {
                changed += setInPiece(at, Math.min(to, nextPiece(at)));
            }
        }
        add(changed);
        return changed;
    }

    private long setInPiece(long from, long to) {
        long[] piece = allocatedPiece(from);
        long changed = 0;
        for (long at = from; at < to && !isFull(piece); at = nextWord(at)) {
            long mask = mask(at, to);
            // Most bits were set before, and a read is cheaper than an atomic update.
            if (((long) WORD.getVolatile(piece, wordIndex(at)) & mask) != mask) {
                long before = (long) WORD.getAndBitwiseOr(piece, wordIndex(at), mask);
                changed += Long.bitCount(mask & ~before);
            }
        }
        return changed;
    }

    /// Sets every bit that is set in `other`, up to this bitmap's size.
    public void setAll(ClusterBitmap other) {
        long common = Math.min(size, other.size);
        for (long at = other.nextSet(0); at < common; ) {
            long end = other.nextClear(at);
            long _ = set(at, Math.min(end, common));
            at = other.nextSet(end);
        }
    }

    /// Sets every bit that overlaps a set bit of `other`, a bitmap of the same disk with another granularity.
    ///
    /// @param otherUnit bytes per bit of `other`
    /// @param unit bytes per bit of this bitmap
    /// @param bytes the disk's size
    public void cover(ClusterBitmap other, long otherUnit, long unit, long bytes) {
        for (long at = other.nextSet(0); at < other.size; ) {
            long end = other.nextClear(at);
            long last = Math.min(end * otherUnit, bytes) - 1;
            long _ = set(at * otherUnit / unit, last / unit + 1);
            at = other.nextSet(end);
        }
    }

    /// Clears the bits in `[from, to)`. Returns how many of them this call changed.
    public long clear(long from, long to) {
        checkRange(from, to);
        long changed = 0;
        for (long at = nextSet(from, to); at < to; at = nextSet(at, to)) {
            if (coversPiece(at, to) && pieces.compareAndSet(pieceIndex(at), FULL, null)) {
                changed += PIECE_BITS;
                at = nextPiece(at);
            } else {
                long mask = mask(at, to);
                long before = (long) WORD.getAndBitwiseAnd(privatePiece(at), wordIndex(at), ~mask);
                changed += Long.bitCount(mask & before);
                at = nextWord(at);
            }
        }
        add(-changed);
        return changed;
    }

    /// Clears all bits, in time proportional to the table. No other thread may change a bit meanwhile.
    public void clear() {
        pieces = emptyTable();
        count.set(0);
    }

    /// Whether every bit in `[from, to)` is set.
    public boolean allSet(long from, long to) {
        return to - from == 1 ? get(from) : nextClear(from, to) >= to;
    }

    /// Whether no bit in `[from, to)` is set.
    public boolean noneSet(long from, long to) {
        return to - from == 1 ? !get(from) : nextSet(from, to) >= to;
    }

    /// The first set bit at or after `from`, or [#size] if there is none.
    public long nextSet(long from) {
        return nextSet(from, size);
    }

    /// The first set bit from `from` to before `end`, or `end` if there is none.
    public long nextSet(long from, long end) {
        long at = from;
        while (at < end) {
            long[] piece = pieces.get(pieceIndex(at));
            if (piece == null) {
                at = nextPiece(at);
                continue;
            }
            long word = (long) WORD.getVolatile(piece, wordIndex(at)) & (-1L << at);
            if (word != 0) {
                return Math.min(end, (at & ~63L) + Long.numberOfTrailingZeros(word));
            }
            at = nextWord(at);
        }
        return end;
    }

    /// The first clear bit at or after `from`, or [#size] if there is none.
    public long nextClear(long from) {
        return nextClear(from, size);
    }

    /// The first clear bit from `from` to before `end`, or `end` if there is none.
    public long nextClear(long from, long end) {
        for (long at = from; at < end; ) {
            if (isFull(pieces.get(pieceIndex(at)))) {
                at = nextPiece(at);
                continue;
            }
            long clear = ~word(at) & (-1L << at);
            if (clear != 0) {
                return Math.min(end, (at & ~63L) + Long.numberOfTrailingZeros(clear));
            }
            at = nextWord(at);
        }
        return end;
    }

    /// Returns the 64 bits that start at `from`, a multiple of 64, with the first as the least significant. Bits
    /// beyond the end are clear.
    public long word64(long from) {
        return from < size ? word(from) : 0;
    }

    /// Sets the bits of `word` at position `from`, a multiple of 64, up to this bitmap's size.
    void setWord64(long from, long word) {
        for (long left = word; left != 0; left &= left - 1) {
            long at = from + Long.numberOfTrailingZeros(left);
            if (at < size) {
                boolean _ = set(at);
            }
        }
    }

    private AtomicReferenceArray<long @Nullable []> emptyTable() {
        return new AtomicReferenceArray<>((int) ((size + PIECE_BITS - 1) >> PIECE_BITS_LOG2));
    }

    private void add(long change) {
        if (change != 0) {
            count.addAndGet(change);
        }
    }

    private long word(long index) {
        long[] piece = pieces.get(pieceIndex(index));
        return piece == null ? 0 : (long) WORD.getVolatile(piece, wordIndex(index));
    }

    @SuppressWarnings("ReferenceEquality")
    private static boolean isFull(long @Nullable [] piece) {
        return piece == FULL;
    }

    private static boolean coversPiece(long from, long to) {
        return from % PIECE_BITS == 0 && to - from >= PIECE_BITS;
    }

    private static long nextPiece(long index) {
        return (index | (PIECE_BITS - 1)) + 1;
    }

    /// The piece of a bit, which is not [#FULL] and so may be changed.
    private long[] privatePiece(long index) {
        long[] piece = allocatedPiece(index);
        while (isFull(piece)) {
            boolean _ = pieces.compareAndSet(pieceIndex(index), FULL, FULL.clone());
            piece = allocatedPiece(index);
        }
        return piece;
    }

    private long[] allocatedPiece(long index) {
        AtomicReferenceArray<long @Nullable []> table = pieces;
        long[] piece = table.get(pieceIndex(index));
        if (piece != null) {
            return piece;
        }
        long[] fresh = new long[PIECE_WORDS];
        long[] winner = table.compareAndExchange(pieceIndex(index), null, fresh);
        return winner == null ? fresh : winner;
    }

    private long checked(long index) {
        checkRange(index, index + 1);
        return index;
    }

    private void checkRange(long from, long to) {
        if (from < 0 || to < from || to > size) {
            throw new IndexOutOfBoundsException("bits %d to %d of %d".formatted(from, to, size));
        }
    }

    /// Returns the mask of the bits in `[at, to)` within the word that contains `at`.
    private static long mask(long at, long to) {
        long mask = -1L << at;
        return nextWord(at) <= to ? mask : mask & ~(-1L << to);
    }

    private static long nextWord(long index) {
        return (index | 63) + 1;
    }

    private static int pieceIndex(long index) {
        return (int) (index >> PIECE_BITS_LOG2);
    }

    private static int wordIndex(long index) {
        return (int) (index >> 6) & (PIECE_WORDS - 1);
    }

    /// Returns the memory that the bits occupy, in bytes. Visits the whole table.
    long allocatedBytes() {
        AtomicReferenceArray<long @Nullable []> table = pieces;
        long bytes = (long) table.length() * Integer.BYTES;
        for (int index = 0; index < table.length(); index++) {
            long[] piece = table.get(index);
            bytes += piece == null || isFull(piece) ? 0 : PIECE_WORDS * Long.BYTES;
        }
        return bytes;
    }
}
