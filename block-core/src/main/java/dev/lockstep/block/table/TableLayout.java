package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.Backing;
import dev.lockstep.block.format.HostFile;
import java.nio.ByteBuffer;

/// How a format writes its table down.
public interface TableLayout {
    /// The length of the guest's disk.
    long size();

    /// The length of a block.
    long blockBytes();

    /// How an entry is written.
    Page.Form form();

    /// Where the tables are.
    Levels levels();

    /// Returns the file offset of the lower table that an entry of the upper table points to: 0 if
    /// there is none, negative if the entry is malformed.
    default long table(long entry) {
        return entry * levels().unit();
    }

    /// The first byte of the file that may be a block's.
    long dataStart();

    /// Where what is no block ends: new ones come behind it.
    default long reservedEnd() {
        return dataStart();
    }

    /// What an entry says.
    Run.Kind kind(long entry);

    /// Where a block lies whose entry is of the kind `DATA`, or where what is packed begins.
    long place(long entry);

    /// The entry of a block that lies at a place.
    long entry(long place);

    /// The entry of a block that was never written to.
    long absent();

    /// The entry of a block that reads as zeroes, or that of an absent one if the format has none.
    default long zero() {
        return absent();
    }

    /// Which entry of the table a block has.
    default long index(long block) {
        return block;
    }

    /// How many bytes of the file lie before each block and belong to it. They are made ones.
    default int prefixBytes() {
        return 0;
    }

    /// The first place that is not before a byte of the file and where a new block, with what lies
    /// before it, may begin.
    default long aligned(long place) {
        return Math.ceilDiv(place, 512) * 512;
    }

    /// Whether what is new is stored packed.
    default boolean packs() {
        return false;
    }

    /// The contents of a block that is packed.
    default byte[] unpack(HostFile file, Backing backing, long entry, long block) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "no packed blocks");
    }

    /// A block as it is stored packed.
    default ByteBuffer pack(long block, ByteBuffer contents) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "no packed blocks");
    }

    /// Entries are about to be written.
    ///
    /// @param end where the last block ends
    default void beforeCommit(HostFile file, long end) throws BlockException {}

    /// Where the entries are: in one table, or in tables that another one leads to.
    ///
    /// @param offset where the one table, or the upper one, begins
    /// @param copy where a second one begins that says the same in tables of its own, or 0
    /// @param lowerEntries how many entries a lower table has, or 0 if there is but one table
    /// @param unit what the entries of the upper table count
    record Levels(long offset, long copy, long lowerEntries, int unit) {
        /// One table.
        public static Levels flat(long offset) {
            return new Levels(offset, 0, 0, 1);
        }

        boolean isFlat() {
            return lowerEntries == 0;
        }
    }
}
