package dev.lockstep.block.qcow2.table;

/// The mapping of a uniform range of the virtual disk.
public sealed interface Mapping {
    /// Returns the length of the range in bytes, at least 1.
    long length();

    /// Not allocated in this image; read from the backing image, if any.
    record Unallocated(long length) implements Mapping {}

    /// Reads as zeroes.
    ///
    /// @param allocated whether a cluster is preallocated for it
    /// @param host its offset in the data file, or -1
    record Zero(long length, boolean allocated, long host) implements Mapping {}

    /// Stored uncompressed.
    ///
    /// @param host its offset in the data file
    /// @param writable whether it may be written in place
    record Data(long length, long host, boolean writable) implements Mapping {}

    /// Part of one compressed cluster.
    ///
    /// @param host the file offset of the compressed data
    /// @param hostBytes an upper bound on its size
    record Compressed(long length, long host, int hostBytes) implements Mapping {}
}
