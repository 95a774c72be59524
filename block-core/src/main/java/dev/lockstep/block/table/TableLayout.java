package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;

/// Describes how a format encodes its allocation table.
public interface TableLayout {
    /// Returns the virtual disk size in bytes.
    long size();

    /// Returns the block size in bytes.
    long blockBytes();

    /// Returns the encoding of an entry.
    Page.Form form();

    /// Returns the positions of the tables.
    Levels levels();

    /// Returns the file offset of the lower table that an entry of the upper table points to: 0 if
    /// there is none, negative if the entry is malformed.
    default long table(long entry) {
        return entry * levels().unit();
    }

    /// Returns the lowest valid file offset of a block.
    long dataStart();

    /// Returns the end of the metadata. New blocks are allocated after it.
    default long reservedEnd() {
        return dataStart();
    }

    /// Returns the kind of mapping that an entry describes.
    Run.Kind kind(long entry);

    /// Returns the file offset in an entry of the kind `DATA` or `PACKED`.
    long place(long entry);

    /// Returns the entry for a block at a file offset.
    long entry(long place);

    /// Returns the entry for an unallocated block.
    long absent();

    /// Returns the entry for a zero block, or [#absent] if the format has none.
    default long zero() {
        return absent();
    }

    /// Returns the index of a block's entry in the table.
    default long index(long block) {
        return block;
    }

    /// Returns the size of the sector bitmap that precedes each block. Writes set all of its bits.
    default int prefixBytes() {
        return 0;
    }

    /// Returns the size of the footer that [#beforeCommit] writes after the last block; at most [#prefixBytes].
    default int footerBytes() {
        return 0;
    }

    /// Rounds a file offset up to where a new block, including its prefix, may start.
    default long aligned(long place) {
        return Math.ceilDiv(place, 512) * 512;
    }

    /// Returns whether new blocks are stored compressed.
    default boolean packs() {
        return false;
    }

    /// Returns the contents of a `PACKED` block.
    default byte[] unpack(HostFile file, Backing backing, long entry, long block) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "no packed blocks");
    }

    /// Returns a block in its compressed, stored form.
    default ByteBuffer pack(long block, ByteBuffer contents) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "no packed blocks");
    }

    /// Called before changed entries are written.
    ///
    /// @param end the file offset of the end of the last block
    default void beforeCommit(HostFile file, long end) throws BlockException {}

    /// The positions of the entries: in one flat table, or in two levels of tables.
    ///
    /// @param offset the file offset of the flat or upper table
    /// @param copy the file offset of a redundant upper table with its own lower tables, or 0
    /// @param lowerEntries the number of entries in a lower table, or 0 for a flat table
    /// @param unit the unit of upper table entries, in bytes
    record Levels(long offset, long copy, long lowerEntries, int unit) {
        /// Returns the position of a flat table.
        public static Levels flat(long offset) {
            return new Levels(offset, 0, 0, 1);
        }

        boolean isFlat() {
            return lowerEntries == 0;
        }
    }
}
