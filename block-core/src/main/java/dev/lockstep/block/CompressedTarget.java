package dev.lockstep.block;

import java.nio.ByteBuffer;

/// A device that can store data compressed, in units of a fixed size. A [dev.lockstep.block.graph.Gate] always
/// implements it, and returns 0 from [#compressedUnit] if its device does not.
///
/// Compression takes no lock, so it can run on all cores. Units are laid out in the order in which they are stored.
/// Zero ranges should be skipped or zeroed instead. Stored units are durable after the next [BlockDevice#flush].
public interface CompressedTarget {
    /// Returns the unit size in bytes, a power of two, or 0 if the device does not compress.
    int compressedUnit();

    /// Compresses a unit without changing the device.
    ///
    /// @param offset a multiple of the unit size
    /// @param source one unit, or less at the end of the device. It is consumed, and must not change until the
    ///     result is closed
    /// @throws BlockException with `INVALID` if the range is not a unit, or `UNSUPPORTED` if the device does not
    ///     compress
    Compressed compress(long offset, ByteBuffer source) throws BlockException;

    /// A unit that is ready to be stored; it is compressed only if that saves space. Not thread-safe.
    interface Compressed extends AutoCloseable {
        /// Writes the unit and frees the data that it replaces.
        void store() throws BlockException;

        /// Releases the buffer.
        @Override
        void close();
    }

    /// Writes whole units as [BlockDevice#write] does, but compressed where that saves space.
    ///
    /// @param source any number of units; the last as for [#compress]
    /// @throws BlockException as [#compress]; then some of the units may have been written
    default void writeCompressed(long offset, ByteBuffer source) throws BlockException {
        int end = source.limit();
        for (long at = offset; source.hasRemaining(); at += compressedUnit()) {
            source.limit(Math.min(end, source.position() + Math.max(1, compressedUnit())));
            try (Compressed compressed = compress(at, source)) {
                compressed.store();
            }
            source.limit(end);
        }
    }
}
