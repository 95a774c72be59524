package dev.lockstep.block.crypto;

import dev.lockstep.block.Units;
import java.nio.ByteBuffer;

/// Encrypts sectors with dm-crypt's `aes-xts-plain64`. Thread-safe.
///
/// [SectorCipher] extends this class only so that it can be assigned to variables of this type.
///
/// @deprecated use [SectorCipher] with [CipherSpec#AES_XTS]
@Deprecated
public sealed class AesXts permits SectorCipher {
    /// The sector size in bytes.
    public static final int SECTOR_BYTES = Units.SECTOR_BYTES;

    private final SectorCipher cipher;

    /// Creates a cipher from two concatenated AES keys of 32, 48 or 64 bytes in total.
    public AesXts(byte[] key) {
        cipher = new SectorCipher(CipherSpec.AES_XTS, key);
    }

    AesXts() {
        cipher = (SectorCipher) this;
    }

    /// Returns this cipher as the type that replaces it.
    public SectorCipher asSectorCipher() {
        return cipher;
    }

    /// See [SectorCipher#encrypt].
    public void encrypt(long offset, ByteBuffer source, ByteBuffer target) {
        cipher.encrypt(offset, source, target);
    }

    /// See [SectorCipher#decrypt].
    public void decrypt(long offset, ByteBuffer bytes) {
        cipher.decrypt(offset, bytes);
    }
}
