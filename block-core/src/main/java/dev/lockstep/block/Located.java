package dev.lockstep.block;

import org.jspecify.annotations.Nullable;

/// A device whose bytes lie in a child as they are, so that it can tell where: an image in its
/// file.
public interface Located {
    /// Where a stretch lies.
    ///
    /// @param length how much of it is alike and lies in one piece, at least 1
    /// @param position where in the child, or -1 if its bytes lie nowhere as they are, because they
    ///     are compressed or not there
    /// @param child the name of the edge to the child: `file`, `data-file`
    /// @param device the child, where that name does not tell which of several files it is
    record Place(
            long length,
            long position,
            String child,
            @Nullable BlockDevice device) {
        /// One behind an edge of the image.
        public Place(long length, long position, String child) {
            this(length, position, child, null);
        }

        /// One in any of the image's files.
        public Place(long length, long position, BlockDevice device) {
            this(length, position, "file", device);
        }
    }

    /// Tells where `[offset, offset + length)` begins to lie.
    ///
    /// @throws BlockException if that cannot be found out
    Place locate(long offset, long length) throws BlockException;
}
