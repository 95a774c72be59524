package dev.lockstep.block.crypto;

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
            case "aes" -> new AesBlocks(key, encrypt);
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
}
