package dev.lockstep.block.overlay;

import dev.lockstep.block.Zeroes;
import dev.lockstep.block.bitmap.ClusterBitmap;
import java.nio.ByteBuffer;
import java.util.zip.CRC32C;

/// One 512-byte sector of a map, which a disk writes atomically. `docs/overlay-format.md` has the
/// layout.
final class MapSector {
    static final int BYTES = 512;

    /// The number of bits in a sector: 3968, a multiple of 64. With 64 KiB clusters a sector covers 248 MiB.
    static final int CLUSTERS = (BYTES - MapSector.BITS_AT) * Byte.SIZE;

    private static final int NUMBER_AT = 8;
    private static final int CHECKSUM_AT = 12;
    private static final int BITS_AT = 16;

    /// The result of decoding a sector.
    enum Meaning {
        /// Which clusters are held.
        MAP,
        /// The sector is empty: it belongs to an earlier generation, or was never written.
        NOTHING,
        /// The sector is corrupt, or was not written by Lockstep.
        DAMAGE
    }

    private MapSector() {}

    /// Writes sector `number` into the next bytes of a buffer in little-endian order.
    static void encode(ByteBuffer out, long generation, long number, ClusterBitmap held) {
        int start = out.position();
        out.putLong(generation).putInt((int) number).putInt(0);
        for (int bit = 0; bit < CLUSTERS; bit += Long.SIZE) {
            out.putLong(held.word64(number * CLUSTERS + bit));
        }
        out.putInt(start + CHECKSUM_AT, checksum(out, start));
    }

    /// Decodes sector `number` from the next bytes of a buffer, and sets its bits in `held`.
    static Meaning decode(ByteBuffer in, long generation, long number, ClusterBitmap held) {
        int start = in.position();
        in.position(start + BYTES);
        if (Zeroes.fill(in, start, BYTES)) {
            return Meaning.NOTHING;
        }
        if (in.getInt(start + CHECKSUM_AT) != checksum(in, start)
                || in.getInt(start + NUMBER_AT) != (int) number
                || in.getLong(start) > generation) {
            return Meaning.DAMAGE;
        }
        return in.getLong(start) < generation ? Meaning.NOTHING : decodeBits(in, start, number * CLUSTERS, held);
    }

    private static Meaning decodeBits(ByteBuffer in, int start, long first, ClusterBitmap held) {
        for (int bit = 0; bit < CLUSTERS; bit += Long.SIZE) {
            long word = in.getLong(start + BITS_AT + bit / Byte.SIZE);
            for (long at = first + bit; word != 0; ) {
                int skip = Long.numberOfTrailingZeros(word);
                int run = Long.numberOfTrailingZeros(~(word >>> skip));
                if (at + skip + run > held.size()) {
                    return Meaning.DAMAGE;
                }
                held.set(at + skip, at + skip + run);
                at += skip + run;
                word = skip + run == Long.SIZE ? 0 : word >>> (skip + run);
            }
        }
        return Meaning.MAP;
    }

    private static int checksum(ByteBuffer bytes, int start) {
        CRC32C crc = new CRC32C();
        crc.update(bytes.slice(start, CHECKSUM_AT));
        crc.update(bytes.slice(start + BITS_AT, BYTES - BITS_AT));
        return (int) crc.getValue();
    }
}
