package dev.lockstep.block.clientlib;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// An open disk in a storage system's client library.
///
/// Methods with a token submit a request and return at once, with a negated error number if the
/// library rejects it. The request completes through [Answer#give] with a negated error number, the
/// number of bytes transferred, or 0. All other methods may block, and run on a platform thread.
public interface LibraryDisk {
    /// Returns the disk's name for messages.
    String description();

    /// Reads into native memory. A read that passes the end of the disk is short.
    long read(long token, long offset, long address, long length);

    /// Writes from native memory. A result of 0 means that everything was written.
    long write(long token, long offset, long address, long length);

    /// Zeroes a range and keeps it allocated.
    long zero(long token, long offset, long length);

    /// Zeroes a range and releases its space.
    long unmap(long token, long offset, long length);

    /// Releases the space of a range where that is cheap.
    default long discard(long token, long offset, long length) {
        return unmap(token, offset, length);
    }

    /// Makes all completed writes durable.
    long flush(long token);

    /// A kind of asynchronous request.
    enum Request {
        READ,
        WRITE,
        ZERO,
        UNMAP,
        DISCARD,
        FLUSH
    }

    /// Returns the negated error number of a request that failed with `result`. A library whose
    /// callbacks cannot deliver the number overrides this. May block.
    ///
    /// @param address the buffer of a read or write, otherwise 0
    default long errorOf(Request request, long offset, long address, long length, long result) {
        return result;
    }

    /// The alignment that offsets and lengths need, in bytes; at most 512.
    default int alignment() {
        return 1;
    }

    /// Returns the size in bytes, or a negated error number.
    long length() throws BlockException;

    /// Returns the allocated storage in bytes, or -1 if it is unknown.
    long allocatedBytes() throws BlockException;

    /// Grows or shrinks the disk.
    ///
    /// @return a negated error number on failure
    long resize(long bytes) throws BlockException;

    /// Returns the extents of a range, as [dev.lockstep.block.BlockDevice#extents] does.
    List<Extent> extents(long offset, long length) throws BlockException;

    /// Returns an ID that distinguishes this disk from others with the same name.
    String id() throws BlockException;

    /// Returns a text that is the same for all names of this disk and differs for its copies, or null if there is none.
    default @Nullable String identity() throws BlockException {
        return null;
    }

    /// Returns whether the library encrypts the data.
    default boolean encrypts() {
        return false;
    }

    /// Returns whether opening created the disk.
    boolean isNew();

    /// Closes the disk.
    ///
    /// @param delete whether to delete it from the storage system afterwards
    /// @return a negated error number on failure
    long close(boolean delete) throws BlockException;
}
