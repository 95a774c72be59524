package dev.lockstep.block.crypto;

import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.security.SecureRandom;
import java.util.Arrays;

/// The anti-forensic splitter of LUKS. It expands a key into stripes, all of which are needed to
/// recover it.
public final class SplitKey {
    private SplitKey() {}

    /// Splits a key into stripes.
    ///
    /// @param hash one of [Hashes#names]
    public static byte[] split(String hash, byte[] key, int stripes, SecureRandom random) {
        byte[] spread = new byte[key.length * stripes];
        random.nextBytes(spread);
        byte[] last = mixed(hash, spread, key.length, stripes - 1);
        for (int at = 0; at < key.length; at++) {
            last[at] ^= key[at];
        }
        System.arraycopy(last, 0, spread, spread.length - key.length, key.length);
        return spread;
    }

    /// Recovers a key from its stripes.
    public static byte[] merge(String hash, byte[] spread, int stripes) {
        int bytes = spread.length / stripes;
        byte[] key = mixed(hash, spread, bytes, stripes - 1);
        for (int at = 0; at < bytes; at++) {
            key[at] ^= spread[spread.length - bytes + at];
        }
        return key;
    }

    /// Returns the diffused XOR of the first `stripes` stripes.
    private static byte[] mixed(String hash, byte[] spread, int bytes, int stripes) {
        byte[] mixed = new byte[bytes];
        for (int stripe = 0; stripe < stripes; stripe++) {
            for (int at = 0; at < bytes; at++) {
                mixed[at] ^= spread[stripe * bytes + at];
            }
            diffuse(hash, mixed);
        }
        return mixed;
    }

    /// Replaces each hash-sized block by the hash of its index and its contents.
    private static void diffuse(String hash, byte[] bytes) {
        MessageDigest digest = Hashes.digest(hash);
        int unit = digest.getDigestLength();
        for (int start = 0; start < bytes.length; start += unit) {
            int end = Math.min(start + unit, bytes.length);
            digest.update(
                    ByteBuffer.allocate(Integer.BYTES).putInt(start / unit).array());
            byte[] piece = digest.digest(Arrays.copyOfRange(bytes, start, end));
            System.arraycopy(piece, 0, bytes, start, end - start);
        }
    }
}
