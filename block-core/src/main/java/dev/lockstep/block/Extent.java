package dev.lockstep.block;

/// A range of a device with one block status.
///
/// @param offset the start, in bytes
/// @param length in bytes, at least 1
/// @param kind what the range holds
/// @param depth the layer of the backing chain that provides it: 1 for the device itself, 2 for its backing device,
///     and so on; 0 if no layer has it
public record Extent(long offset, long length, Kind kind, int depth) {
    /// What an extent holds.
    public enum Kind {
        /// Bytes that may have any value.
        DATA,
        /// Reads as zeroes, and space is allocated for it.
        ZERO,
        /// Reads as zeroes, and no space is allocated for it.
        HOLE
    }

    /// Checks the range.
    public Extent {
        if (offset < 0 || length <= 0) {
            throw new IllegalArgumentException("extent [%d, +%d)".formatted(offset, length));
        }
    }

    /// Returns an extent of depth 1.
    public static Extent of(long offset, long length, Kind kind) {
        return new Extent(offset, length, kind, 1);
    }

    /// Returns the offset of the first byte after the extent.
    public long end() {
        return offset + length;
    }
}
