package dev.lockstep.block;

import org.jspecify.annotations.Nullable;

/// A device that can map its offsets to host offsets, as an image does to its file.
public interface Located {
    /// The mapping of a range.
    ///
    /// @param length how many bytes are mapped contiguously and alike, at least 1
    /// @param position the offset in the child, or -1 if the data is compressed or unallocated
    /// @param child the name of the edge to the child: `file` or `data-file`
    /// @param device the child, if the name does not identify which of several files it is
    record Place(
            long length,
            long position,
            String child,
            @Nullable BlockDevice device) {
        /// Creates a mapping to a named child.
        public Place(long length, long position, String child) {
            this(length, position, child, null);
        }

        /// Creates a mapping to one of the image's files.
        public Place(long length, long position, BlockDevice device) {
            this(length, position, "file", device);
        }
    }

    /// Returns the mapping of the start of `[offset, offset + length)`.
    ///
    /// @throws BlockException if the metadata cannot be read, or the file ends before the data does
    Place locate(long offset, long length) throws BlockException;

    /// Fails unless the files contain all the data of the first `bytes` of the disk.
    default void requireComplete(long bytes) throws BlockException {
        for (long offset = 0; offset < bytes; ) {
            offset += locate(offset, bytes - offset).length();
        }
    }
}
