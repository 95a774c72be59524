package dev.lockstep.block.crypto;

import static dev.lockstep.block.Units.SECTOR_BYTES;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.Seeds;
import java.nio.ByteBuffer;
import java.util.HexFormat;
import java.util.Random;
import org.junit.jupiter.api.Test;

class SectorCipherTest {
    private static final byte[] KEY = HexFormat.of()
            .parseHex("2718281828459045235360287471352662497757247093699959574966967627"
                    + "3141592653589793238462643383279502884197169399375105820974944592");

    /// Uses vector 10 of IEEE 1619: the byte values 0 to 255 twice, as sector 0xff.
    @Test
    void sector_encryption_matches_the_ieee_1619_test_vector() {
        ByteBuffer plain = ByteBuffer.allocate(SECTOR_BYTES);
        for (int at = 0; at < plain.capacity(); at++) {
            plain.put(at, (byte) at);
        }
        ByteBuffer encrypted = ByteBuffer.allocate(SECTOR_BYTES);
        new SectorCipher(CipherSpec.AES_XTS, KEY).encrypt(0xffL * SECTOR_BYTES, plain, encrypted);
        assertEquals(
                "1c3b3a102f770386e4836c99e370cf9bea00803f5e482357a4ae12d414a3e63b",
                HexFormat.of().formatHex(encrypted.array(), 0, 32));
    }

    @Test
    void data_round_trips_however_encryption_and_decryption_are_split() {
        long seed = Seeds.next("SectorCipherTest");
        Random random = new Random(seed);
        SectorCipher cipher = new SectorCipher(CipherSpec.AES_XTS, KEY);
        byte[] plain = new byte[100 * SECTOR_BYTES];
        random.nextBytes(plain);
        long offset = (random.nextLong() >>> 20) * SECTOR_BYTES;
        ByteBuffer bytes = ByteBuffer.allocateDirect(plain.length);
        for (int at = 0; at < plain.length; at += bytes.position() - at) {
            int length = Math.min(piece(random), plain.length - at);
            cipher.encrypt(offset + at, ByteBuffer.wrap(plain, at, length), bytes);
        }
        for (int at = 0; at < plain.length; ) {
            int length = Math.min(piece(random), plain.length - at);
            cipher.decrypt(offset + at, bytes.slice(at, length));
            at += length;
        }
        byte[] back = new byte[plain.length];
        bytes.get(0, back);
        assertArrayEquals(plain, back, () -> "seed " + seed);
    }

    private static int piece(Random random) {
        return (1 + random.nextInt(60)) * SECTOR_BYTES;
    }

    @Test
    void a_partial_sector_is_rejected() {
        SectorCipher cipher = new SectorCipher(CipherSpec.AES_XTS, KEY);
        assertThrows(IllegalArgumentException.class, () -> cipher.decrypt(0, ByteBuffer.allocate(100)));
        assertThrows(IllegalArgumentException.class, () -> cipher.decrypt(8, ByteBuffer.allocate(512)));
    }
}
