package dev.lockstep.block.crypto;

import dev.lockstep.block.Pool;
import java.nio.ByteBuffer;

/// Encrypts sectors, each by its number, as dm-crypt does. Any number of threads may use one.
@SuppressWarnings("deprecation")
public final class SectorCipher extends AesXts {
    /// The length of a sector.
    public static final int SECTOR_BYTES = 512;

    private final Pool<SectorEngine> encrypting;
    private final Pool<SectorEngine> decrypting;

    /// A cipher with a key.
    ///
    /// @param key of one of the lengths of [CipherSpec#keyBytes]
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
    /// @param offset the first one's number, times its length
    /// @param source all of its remaining bytes are taken
    /// @param target has room for as many
    @Override
    public void encrypt(long offset, ByteBuffer source, ByteBuffer target) {
        crypt(encrypting, offset, source, target);
    }

    /// Decrypts whole sectors where they are.
    ///
    /// @param offset as in [#encrypt]
    /// @param bytes from its position to its limit, which do not change
    @Override
    public void decrypt(long offset, ByteBuffer bytes) {
        crypt(decrypting, offset, bytes.duplicate(), bytes.duplicate());
    }

    private static void crypt(Pool<SectorEngine> engines, long offset, ByteBuffer source, ByteBuffer target) {
        if ((offset | source.remaining()) % SECTOR_BYTES != 0) {
            throw new IllegalArgumentException("sectors are encrypted whole");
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
