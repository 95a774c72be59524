package dev.lockstep.block.crypto;

import java.security.GeneralSecurityException;
import javax.crypto.Cipher;
import javax.crypto.ShortBufferException;
import javax.crypto.spec.SecretKeySpec;
import org.bouncycastle.crypto.BlockCipher;
import org.bouncycastle.crypto.engines.CAST5Engine;
import org.bouncycastle.crypto.engines.SerpentEngine;
import org.bouncycastle.crypto.engines.TwofishEngine;
import org.bouncycastle.crypto.params.KeyParameter;

/// A block cipher without a mode of operation. Not thread-safe.
interface Blocks {
    /// Returns the block size in bytes.
    int bytes();

    /// Encrypts or decrypts whole blocks in place, at most [SectorEngine#PIECE_BYTES].
    void apply(byte[] bytes, int offset, int length);

    /// Returns the cipher for an algorithm and key.
    static Blocks of(String algorithm, byte[] key, boolean encrypt) {
        return switch (algorithm) {
            case "aes" -> aes(key, encrypt);
            case "serpent" -> of(new SerpentEngine(), key, encrypt);
            case "twofish" -> of(new TwofishEngine(), key, encrypt);
            case "cast5" -> of(new CAST5Engine(), key, encrypt);
            default -> throw new IllegalArgumentException("no such cipher: " + algorithm);
        };
    }

    private static Blocks of(BlockCipher engine, byte[] key, boolean encrypt) {
        engine.init(encrypt, new KeyParameter(key));
        int block = engine.getBlockSize();
        return new Blocks() {
            @Override
            public int bytes() {
                return block;
            }

            @Override
            public void apply(byte[] bytes, int offset, int length) {
                for (int at = offset; at < offset + length; at += block) {
                    engine.processBlock(bytes, at, bytes, at);
                }
            }
        };
    }

    /// Returns the JDK's AES in ECB mode, which uses the processor's AES instructions. The caller
    /// applies the mode of operation.
    @SuppressWarnings("InsecureCryptoUsage")
    private static Blocks aes(byte[] key, boolean encrypt) {
        Cipher cipher;
        try {
            cipher = Cipher.getInstance("AES/ECB/NoPadding");
            cipher.init(encrypt ? Cipher.ENCRYPT_MODE : Cipher.DECRYPT_MODE, new SecretKeySpec(key, "AES"));
        } catch (GeneralSecurityException e) {
            throw new IllegalArgumentException("no key for AES: " + e.getMessage(), e);
        }
        // The JDK allocates a copy of the input if it is also the output.
        byte[] output = new byte[SectorEngine.PIECE_BYTES];
        return new Blocks() {
            @Override
            public int bytes() {
                return 16;
            }

            @Override
            public void apply(byte[] bytes, int offset, int length) {
                try {
                    int done = cipher.update(bytes, offset, length, output, 0);
                    if (done != length) {
                        throw new IllegalStateException("the cipher did not return all blocks");
                    }
                    System.arraycopy(output, 0, bytes, offset, length);
                } catch (ShortBufferException e) {
                    throw new IllegalStateException(e);
                }
            }
        };
    }
}
