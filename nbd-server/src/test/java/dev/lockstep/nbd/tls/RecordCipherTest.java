package dev.lockstep.nbd.tls;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.util.Arrays;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.TlsFatalAlert;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class RecordCipherTest {
    private static final int TAG_BYTES = 16;

    @ParameterizedTest
    @ValueSource(strings = {RecordCipher.AES_GCM, RecordCipher.CHACHA20_POLY1305})
    void a_change_of_any_byte_of_a_record_is_rejected(String transformation) throws Exception {
        byte[] text = {1, 2, 3};
        byte[] record = apply(transformation, true, text);
        assertArrayEquals(text, apply(transformation, false, record));
        for (int at = 0; at < record.length; at++) {
            byte[] changed = record.clone();
            changed[at] ^= 1;
            TlsFatalAlert alert = assertThrows(TlsFatalAlert.class, () -> apply(transformation, false, changed));
            assertEquals(AlertDescription.bad_record_mac, alert.getAlertDescription());
        }
    }

    /// Encrypts or decrypts in place, as Bouncy Castle does.
    private static byte[] apply(String transformation, boolean encrypts, byte[] input)
            throws GeneralSecurityException, IOException {
        RecordCipher cipher = new RecordCipher(transformation, encrypts);
        cipher.setKey(new byte[32], 0, 32);
        cipher.init(new byte[12], TAG_BYTES);
        byte[] buffer = Arrays.copyOf(input, input.length + TAG_BYTES);
        return Arrays.copyOf(buffer, cipher.doFinal(new byte[5], buffer, 0, input.length, buffer, 0));
    }
}
