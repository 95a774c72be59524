package dev.lockstep.nbd.client;

import static dev.lockstep.nbd.client.UnflushedWrites.BLOCK_BYTES;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;

/// The pieces of the [UnflushedWrites], by block. A search tree would cost each write many cache misses. Not
/// thread-safe.
final class Pieces {
    /// The part of a write within one block.
    ///
    /// @param pending the checksum of a later write that has been sent and may have been executed
    record Piece(long offset, int length, int checksum, int pending, long sequence) {
        long end() {
            return offset + length;
        }
    }

    private static final Piece[] NONE = {};

    private Map<Long, Piece[]> blocks = new HashMap<>();
    private int size;

    int size() {
        return size;
    }

    /// Returns a piece that overlaps a range within one block, or null.
    @Nullable
    Piece find(long offset, int length) {
        for (Piece piece : blocks.getOrDefault(offset / BLOCK_BYTES, NONE)) {
            if (piece.offset < offset + length && piece.end() > offset) {
                return piece;
            }
        }
        return null;
    }

    /// Adds a piece, or replaces the one with its offset.
    void put(Piece piece) {
        Piece[] known = blocks.getOrDefault(piece.offset / BLOCK_BYTES, NONE);
        int index = 0;
        while (index < known.length && known[index].offset != piece.offset) {
            index++;
        }
        if (index == known.length) {
            known = Arrays.copyOf(known, index + 1);
            blocks.put(piece.offset / BLOCK_BYTES, known);
            size++;
        }
        known[index] = piece;
    }

    /// Removes the pieces that a test selects. It selects none outside the blocks of a range.
    void remove(long offset, long length, Predicate<Piece> test) {
        if (length / BLOCK_BYTES >= size) {
            // A new table is no larger than its entries need, so the next pass is short too.
            Map<Long, Piece[]> old = blocks;
            clear();
            old.values().forEach(known -> putBack(known, test));
            return;
        }
        for (long block = offset / BLOCK_BYTES; block * BLOCK_BYTES < offset + length; block++) {
            Piece[] known = blocks.remove(block);
            if (known != null) {
                size -= known.length;
                putBack(known, test);
            }
        }
    }

    private void putBack(Piece[] known, Predicate<Piece> isRemoved) {
        for (Piece piece : known) {
            if (!isRemoved.test(piece)) {
                put(piece);
            }
        }
    }

    void clear() {
        blocks = new HashMap<>();
        size = 0;
    }

    /// Returns all pieces by offset.
    List<Piece> sorted() {
        List<Piece> all = new ArrayList<>(size);
        blocks.values().forEach(known -> all.addAll(Arrays.asList(known)));
        all.sort(Comparator.comparingLong(Piece::offset));
        return all;
    }
}
