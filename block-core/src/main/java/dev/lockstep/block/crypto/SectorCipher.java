package dev.lockstep.block.crypto;

import dev.lockstep.block.Pool;
import dev.lockstep.block.Units;
import java.nio.ByteBuffer;

/// Encrypts sectors with an IV derived from the sector number, as dm-crypt does. Thread-safe.
public final class SectorCipher {
    /// The sector size in bytes.
    public static final int SECTOR_BYTES = Units.SECTOR_BYTES;

    private final Pool<SectorEngine> encrypting;
    private final Pool<SectorEngine> decrypting;

    /// Creates a cipher.
    ///
    /// @param key has one of the sizes of [CipherSpec#keyBytes]
    public SectorCipher(CipherSpec spec, byte[] key) {
        byte[] copy = key.clone();
        encrypting = engines(spec, copy, true);
        decrypting = engines(spec, copy, false);
    }

    private static Pool<SectorEngine> engines(CipherSpec spec, byte[] key, boolean encrypt) {
        return new Pool<>(Pool.CORES, () -> SectorEngine.of(spec, key, encrypt), _ -> {});
    }

    /// Encrypts whole sectors.
    ///
    /// @param offset the byte offset of the first sector
    /// @param source is consumed entirely
    /// @param target must have room for as many bytes
    public void encrypt(long offset, ByteBuffer source, ByteBuffer target) {
        crypt(encrypting, offset, source, target);
    }

    /// Decrypts whole sectors in place.
    ///
    /// @param offset the byte offset of the first sector
    /// @param bytes its position and limit do not change
    public void decrypt(long offset, ByteBuffer bytes) {
        crypt(decrypting, offset, bytes.duplicate(), bytes.duplicate());
    }

    private static void crypt(Pool<SectorEngine> engines, long offset, ByteBuffer source, ByteBuffer target) {
        if ((offset | source.remaining()) % SECTOR_BYTES != 0) {
            throw new IllegalArgumentException("only whole sectors can be encrypted");
        }
        SectorEngine engine = engines.take();
        try {
            for (long sector = offset / SECTOR_BYTES; source.hasRemaining(); ) {
                int length = Math.min(source.remaining(), SectorEngine.PIECE_BYTES);
                source.get(engine.piece, 0, length);
                engine.crypt(sector, length);
                target.put(engine.piece, 0, length);
                sector += length / SECTOR_BYTES;
            }
        } finally {
            engines.giveBack(engine);
        }
    }
}
