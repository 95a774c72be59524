package dev.lockstep.block.vhd;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;

/// The CHS geometry in a VHD footer.
record Chs(int cylinders, int heads, int sectors) {
    /// The geometry of every disk that is too large for an exact one.
    static final Chs MAX = new Chs(65535, 16, 255);

    /// 2040 GiB: table entries are 32-bit sector numbers.
    private static final long SECTORS_MAX = 0xff00_0000L;

    long total() {
        return (long) cylinders * heads * sectors;
    }

    /// Returns the geometry for `total` sectors, rounded down, as in the specification's "CHS
    /// Calculation".
    private static Chs below(long total) {
        if (total > 65535L * 16 * 63) {
            return new Chs((int) (Math.min(total, MAX.total()) / 255 / 16), 16, 255);
        }
        int sectors = 17;
        long tracks = total / sectors;
        long heads = Math.max(4, (tracks + 1023) / 1024);
        if (tracks >= heads * 1024 || heads > 16) {
            sectors = 31;
            heads = 16;
            tracks = total / sectors;
        }
        if (tracks >= heads * 1024) {
            sectors = 63;
            heads = 16;
            tracks = total / sectors;
        }
        return new Chs((int) (tracks / heads), (int) heads, sectors);
    }

    /// Returns the smallest geometry that holds `bytes`.
    ///
    /// @param exact whether the size must not be rounded; the result is then [#MAX]
    static Chs above(long bytes, boolean exact) throws BlockException {
        long total = Math.ceilDiv(bytes, SECTOR_BYTES);
        if (total > SECTORS_MAX) {
            throw new BlockException(
                    Kind.INVALID,
                    "cannot create the VHD image: the maximum size is %d bytes".formatted(SECTORS_MAX * SECTOR_BYTES));
        }
        if (exact || total >= MAX.total()) {
            return MAX;
        }
        Chs found = below(total);
        for (long more = total + 1; found.total() < total; more++) {
            found = below(more);
        }
        return found;
    }

    /// Returns the size of a disk with this geometry, in bytes.
    ///
    /// @param bytes the size to use if the geometry is [#MAX]
    long length(long bytes) {
        return equals(MAX) ? Math.ceilDiv(bytes, SECTOR_BYTES) * SECTOR_BYTES : total() * SECTOR_BYTES;
    }
}
