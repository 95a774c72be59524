package dev.lockstep.block;

/// Units of size that image formats and protocols share.
///
/// @hidden
public final class Units {
    /// The traditional sector, whatever the block size of a device. A disk writes it atomically.
    public static final int SECTOR_BYTES = 512;

    private Units() {}
}
