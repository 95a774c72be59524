package dev.lockstep.block.crypto;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.security.SecureRandom;
import java.util.Locale;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.PBEKeySpec;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class PasswordKeyTest {
    private static final byte[] SALT = "a grain of salt".getBytes(StandardCharsets.UTF_8);

    @ParameterizedTest
    @ValueSource(strings = {"sha1", "sha224", "sha256", "sha384", "sha512"})
    void key_derivation_matches_the_jdk(String hash) throws Exception {
        String password = "Käsekuchen";
        byte[] expected = SecretKeyFactory.getInstance("PBKDF2WithHmac" + hash.toUpperCase(Locale.ROOT))
                .generateSecret(new PBEKeySpec(password.toCharArray(), SALT, 77, 8 * 100))
                .getEncoded();
        assertArrayEquals(
                expected,
                PasswordKey.derive(hash, password.getBytes(StandardCharsets.UTF_8), ByteBuffer.wrap(SALT), 77, 100));
    }

    @ParameterizedTest
    @ValueSource(ints = {32, 48, 64})
    void a_split_key_is_merged_back_to_the_original(int bytes) {
        SecureRandom random = new SecureRandom();
        byte[] key = new byte[bytes];
        random.nextBytes(key);
        byte[] spread = SplitKey.split("ripemd160", key, 50, random);
        assertArrayEquals(key, SplitKey.merge("ripemd160", spread, 50));
    }
}
