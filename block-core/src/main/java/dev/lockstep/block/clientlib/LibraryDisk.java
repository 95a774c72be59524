package dev.lockstep.block.clientlib;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import java.util.List;

/// An open disk, as the client library of a storage system offers it.
///
/// What begins a request returns at once, with minus an error number if it was refused; its answer
/// is minus an error number, or how many bytes were transferred, or 0. The other calls may block,
/// and run on a thread that may.
public interface LibraryDisk {
    /// What this is and where, for people.
    String description();

    /// Reads into memory. At the disk's end the answer is short.
    long read(long token, long offset, long address, long length);

    /// Writes from memory. The answer 0 says that all of it was written.
    long write(long token, long offset, long address, long length);

    /// Makes a range read as zeroes, all of which keeps its space.
    long zero(long token, long offset, long length);

    /// Makes a range read as zeroes and releases its space.
    long unmap(long token, long offset, long length);

    /// Releases the space of a range, as far as that is cheap.
    default long discard(long token, long offset, long length) {
        return unmap(token, offset, length);
    }

    /// Makes everything durable that was written before.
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

    /// How long it is, or minus an error number.
    long length() throws BlockException;

    /// How many bytes of storage it takes, or -1 if that cannot be told.
    long allocatedBytes() throws BlockException;

    /// Makes it longer or shorter.
    ///
    /// @return minus an error number if that failed
    long resize(long bytes) throws BlockException;

    /// What a range is made of, as [dev.lockstep.block.BlockDevice#extents].
    List<Extent> extents(long offset, long length) throws BlockException;

    /// What tells it from another one of the same name.
    String id() throws BlockException;

    /// Whether it was made when it was opened.
    boolean isNew();

    /// Lets go of it.
    ///
    /// @param delete whether it is taken away from the storage system then
    /// @return minus an error number if that failed
    long close(boolean delete) throws BlockException;
}
