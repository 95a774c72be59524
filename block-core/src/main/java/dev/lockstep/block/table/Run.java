package dev.lockstep.block.table;

/// A range of the virtual disk with one kind of mapping, contiguous in the file.
///
/// @param host the file offset, for `DATA`
/// @param length in bytes, at least 1
public record Run(Kind kind, long host, long length) {
    /// The kinds of mapping.
    public enum Kind {
        /// Stored in the file as it is.
        DATA,
        /// Part of one block that must be decompressed, or merged with the parent.
        PACKED,
        /// Reads as zeroes.
        ZERO,
        /// Read from the backing image.
        UNALLOCATED
    }
}
