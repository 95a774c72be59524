package dev.lockstep.block.crypto;

import java.security.GeneralSecurityException;
import javax.crypto.Cipher;
import javax.crypto.ShortBufferException;
import javax.crypto.spec.IvParameterSpec;
import javax.crypto.spec.SecretKeySpec;

/// The JDK's AES, which uses the processor's AES instructions. The caller applies the mode of operation.
///
/// On most processors the JDK's ECB handles one block at a time, whereas its CBC decrypts several in parallel. This
/// class therefore decrypts with CBC, and undoes the chaining.
final class AesBlocks implements Blocks {
    private static final int BLOCK_BYTES = 16;

    private final Cipher cipher;
    private final boolean encrypt;

    /// The JDK allocates a copy of the input if it is also the output.
    private final byte[] output = new byte[SectorEngine.PIECE_BYTES];

    /// What CBC has XORed into each block: its predecessor in the input. Between calls, it begins with the last block.
    private final byte[] chained = new byte[SectorEngine.PIECE_BYTES + BLOCK_BYTES];

    @SuppressWarnings("InsecureCryptoUsage")
    AesBlocks(byte[] key, boolean encrypt) {
        this.encrypt = encrypt;
        SecretKeySpec secret = new SecretKeySpec(key, "AES");
        try {
            if (encrypt) {
                cipher = Cipher.getInstance("AES/ECB/NoPadding");
                cipher.init(Cipher.ENCRYPT_MODE, secret);
            } else {
                cipher = Cipher.getInstance("AES/CBC/NoPadding");
                cipher.init(Cipher.DECRYPT_MODE, secret, new IvParameterSpec(new byte[BLOCK_BYTES]));
            }
        } catch (GeneralSecurityException e) {
            throw new IllegalArgumentException("no key for AES: " + e.getMessage(), e);
        }
    }

    @Override
    public int bytes() {
        return BLOCK_BYTES;
    }

    @Override
    public void apply(byte[] bytes, int offset, int length) {
        try {
            if (cipher.update(bytes, offset, length, output, 0) != length) {
                throw new IllegalStateException("the cipher did not return all blocks");
            }
        } catch (ShortBufferException e) {
            throw new IllegalStateException(e);
        }
        if (!encrypt) {
            System.arraycopy(bytes, offset, chained, BLOCK_BYTES, length);
            SectorEngine.xor(output, chained, length);
            System.arraycopy(chained, length, chained, 0, BLOCK_BYTES);
        }
        System.arraycopy(output, 0, bytes, offset, length);
    }
}
