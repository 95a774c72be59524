package dev.lockstep.block;

/// Units of size that image formats and protocols share.
public final class Units {
    /// The traditional sector, whatever the block size of a device. A disk writes it atomically.
    public static final int SECTOR_BYTES = 512;

    private Units() {}

    /// Formats a share for a message, as in `40 %`. It rounds down, so that only complete work shows 100 %.
    public static String percent(long done, long total) {
        return (long) (100.0 * done / Math.max(1, total)) + " %";
    }
}
