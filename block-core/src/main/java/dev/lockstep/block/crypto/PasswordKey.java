package dev.lockstep.block.crypto;

import java.nio.ByteBuffer;
import java.security.MessageDigest;
import java.util.Arrays;
import java.util.stream.IntStream;

/// PBKDF2 with HMAC (RFC 8018).
///
/// The JDK's implementation accepts only text passwords, and hashes the padded password again in every
/// iteration, which doubles the time. This one clones the digest state instead.
public final class PasswordKey {
    private static final int INNER_PAD = 0x36;
    private static final int OUTER_PAD = 0x5c;

    private final MessageDigest inner;
    private final MessageDigest outer;

    private PasswordKey(String hash, byte[] password) {
        inner = Hashes.digest(hash);
        outer = Hashes.digest(hash);
        int block = Hashes.blockBytes(hash);
        byte[] key = password.length > block ? inner.digest(password) : password;
        inner.update(padded(key, block, INNER_PAD));
        outer.update(padded(key, block, OUTER_PAD));
    }

    private static byte[] padded(byte[] key, int block, int pad) {
        byte[] padded = Arrays.copyOf(key, block);
        for (int at = 0; at < block; at++) {
            padded[at] ^= (byte) pad;
        }
        return padded;
    }

    /// Derives a key. Its hash-sized blocks are computed in parallel.
    ///
    /// @param hash one of [Hashes#names]
    /// @param bytes the key size
    public static byte[] derive(String hash, byte[] password, ByteBuffer salt, long rounds, int bytes) {
        PasswordKey state = new PasswordKey(hash, password);
        int piece = state.inner.getDigestLength();
        ByteBuffer key = ByteBuffer.allocate(Math.ceilDiv(bytes, piece) * piece);
        IntStream.range(0, key.capacity() / piece)
                .parallel()
                .forEach(number -> key.put(number * piece, state.piece(salt, number + 1, rounds)));
        return Arrays.copyOf(key.array(), bytes);
    }

    private byte[] piece(ByteBuffer salt, int number, long rounds) {
        ByteBuffer first = ByteBuffer.allocate(salt.remaining() + Integer.BYTES);
        byte[] last = authenticate(first.put(salt.duplicate()).putInt(number).array());
        byte[] piece = last.clone();
        for (long round = 1; round < rounds; round++) {
            last = authenticate(last);
            for (int at = 0; at < piece.length; at++) {
                piece[at] ^= last[at];
            }
        }
        return piece;
    }

    /// HMAC.
    private byte[] authenticate(byte[] message) {
        try {
            MessageDigest within = (MessageDigest) inner.clone();
            MessageDigest around = (MessageDigest) outer.clone();
            return around.digest(within.digest(message));
        } catch (CloneNotSupportedException e) {
            throw new IllegalStateException("the JDK's hashes can be copied", e);
        }
    }
}
