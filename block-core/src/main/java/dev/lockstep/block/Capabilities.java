package dev.lockstep.block;

/// The features that a device implements natively. The gate above it emulates the others.
///
/// @param readOnly whether the gate rejects writes, zeroes and discards
/// @param fua whether the device honours [WriteFlag#FUA]; otherwise the gate flushes after the write
/// @param zero whether the gate calls [BlockDevice#zero]; otherwise it writes zeroes
/// @param discard whether the gate calls [BlockDevice#discard]
/// @param alignment the power of two, in bytes, to which the gate aligns offsets and lengths by read-modify-write.
///     If the size is not a multiple, the last block extends beyond it, and data written there is dropped
/// @param alignedBuffers whether buffer addresses must be multiples of `alignment`, except for
///     [BlockDevice#readNow]
/// @param preferredBlockSize the power of two, in bytes, whose multiples are the most efficient requests
/// @param sharedFlush whether a flush covers the writes of all connections, which allows NBD multi-conn
public record Capabilities(
        boolean readOnly,
        Support fua,
        Support zero,
        Support discard,
        int alignment,
        boolean alignedBuffers,
        int preferredBlockSize,
        boolean sharedFlush) {

    /// Where a feature is implemented.
    public enum Support {
        /// Not supported.
        NONE,
        /// Emulated by the gate.
        /// NATIVE => Implemented by the device.
        EMULATED,
        /// The device.
        NATIVE
    }

    /// A writable device that implements everything natively, at any alignment.
    public static final Capabilities FULL =
            new Capabilities(false, Support.NATIVE, Support.NATIVE, Support.NATIVE, 1, false, 4096, true);

    /// Checks the block sizes.
    public Capabilities {
        if (Integer.bitCount(alignment) != 1 || Integer.bitCount(preferredBlockSize) != 1) {
            throw new IllegalArgumentException("block sizes are powers of two");
        }
    }

    /// Returns a read-only copy.
    public Capabilities asReadOnly() {
        return new Capabilities(true, fua, zero, discard, alignment, alignedBuffers, preferredBlockSize, sharedFlush);
    }

    /// Returns a copy with other support for FUA.
    public Capabilities withFua(Support other) {
        return new Capabilities(
                readOnly, other, zero, discard, alignment, alignedBuffers, preferredBlockSize, sharedFlush);
    }

    /// Returns a copy with other support for discard.
    public Capabilities withDiscard(Support other) {
        return new Capabilities(readOnly, fua, zero, other, alignment, alignedBuffers, preferredBlockSize, sharedFlush);
    }

    /// Returns a copy with an alignment of offsets and lengths, which accepts buffers at any address.
    public Capabilities withAlignment(int bytes) {
        return new Capabilities(readOnly, fua, zero, discard, bytes, false, preferredBlockSize, sharedFlush);
    }

    /// Returns a copy whose preferred block size is at least `bytes`.
    public Capabilities preferringAtLeast(int bytes) {
        int preferred = Math.max(preferredBlockSize, bytes);
        return new Capabilities(readOnly, fua, zero, discard, alignment, alignedBuffers, preferred, sharedFlush);
    }
}
