package dev.lockstep.block.table;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.format.MappingLog;
import java.nio.ByteBuffer;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// Maps the blocks of a virtual disk to offsets in an open image file. Thread-safe, but the caller must
/// serialize changes to the same block.
public interface BlockMap {
    /// Returns the virtual disk size in bytes.
    long size();

    /// Returns the block size in bytes.
    long blockBytes();

    /// Returns the mapping at the guest offset `guest`, for at most `max` bytes.
    ///
    /// @throws BlockException with `CORRUPT` if a table entry is invalid
    Run lookup(long guest, long max) throws BlockException;

    /// Returns the result of [#lookup] if it is available without blocking, otherwise null.
    @Nullable
    Run lookupNow(long guest, long max) throws BlockException;

    /// Runs lookups of the whole disk, and reads the tables in large requests for them. Called before any other use.
    default void scan(Pages.Preparation lookups) throws BlockException {
        lookups.run();
    }

    /// Applies the changes of a mapping log in memory. Called before any other use.
    ///
    /// @return false, with nothing changed, if they contradict the image
    default boolean replay(List<MappingLog.Change> changes) throws BlockException {
        return false;
    }

    /// Fills the buffer from the guest's bytes at `guest` on, which are in one [Run] of the kind
    /// `PACKED`.
    default void unpack(long guest, ByteBuffer target) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "no packed blocks");
    }

    /// Returns whether new blocks are stored compressed, through [#pack].
    default boolean packs() {
        return false;
    }

    /// Compresses and stores a whole block, and maps it.
    default void pack(long guest, ByteBuffer block) throws BlockException {
        throw new BlockException(Kind.UNSUPPORTED, "no packed blocks");
    }

    /// Prepares for a request that changes the image.
    ///
    /// @throws BlockException if corruption was detected; the image is then no longer written
    void beforeChange() throws BlockException;

    /// Returns whether the header updates that must precede the first write, even an in-place one, are
    /// done. [#beforeChange] performs them.
    default boolean saysChanged() {
        return true;
    }

    /// Marks all sectors of an allocated block as present. Called before data is written to the block.
    default void use(long guest) throws BlockException {}

    /// Returns whether [#use] has nothing left to do for a block.
    default boolean isUsed(long guest) {
        return true;
    }

    /// Creates the missing tables of the block that contains `guest`, and reserves the space of its entries.
    default void reserve(long guest) throws BlockException {}

    /// Undoes an allocation that is not mapped and reads as zeroes, if it is the last one.
    ///
    /// @return whether it was undone
    default boolean deallocate(long place, long bytes) {
        return false;
    }

    /// Allocates consecutive blocks that read as zeroes.
    ///
    /// @param blocks the number of blocks in an unallocated run
    /// @return the file offset of the first one
    long allocate(long blocks) throws BlockException;

    /// Maps the block that contains `guest` to a file offset.
    void set(long guest, long place) throws BlockException;

    /// Returns whether a table entry can mark a block as zero regardless of the backing image.
    boolean marksZeroes();

    /// Marks the block that contains `guest` as zero.
    void setZero(long guest) throws BlockException;

    /// Makes all earlier writes durable.
    void commit() throws BlockException;

    /// Writes all metadata and leaves the image in a clean state.
    void close() throws BlockException;

    /// Rounds a guest offset down to a block boundary.
    default long blockStart(long guest) {
        return guest - guest % blockBytes();
    }

    /// Rounds a guest offset up to a block boundary.
    default long blockEnd(long guest) {
        return blockStart(guest + blockBytes() - 1);
    }
}
