package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.security.GeneralSecurityException;
import javax.crypto.Cipher;
import javax.crypto.SecretKey;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.IvParameterSpec;
import javax.crypto.spec.SecretKeySpec;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.crypto.impl.TlsAEADCipherImpl;
import org.jspecify.annotations.Nullable;

/// Encrypts or decrypts the records of one direction with the JDK's AES-GCM or ChaCha20-Poly1305. Not thread-safe.
///
/// Bouncy Castle's own adapter for the former searches the security providers for each record, and that for the
/// latter needs Bouncy Castle's provider.
final class RecordCipher implements TlsAEADCipherImpl {
    static final String AES_GCM = "AES/GCM/NoPadding";
    static final String CHACHA20_POLY1305 = "ChaCha20-Poly1305";

    private final Cipher cipher;
    private final boolean aes;
    private final int mode;
    private @Nullable SecretKey key;

    /// Receives a decrypted record, and grows with the records. To decrypt in place, the JDK would allocate an array as
    /// large as the caller's for each.
    private byte[] plaintext = new byte[0];

    RecordCipher(String transformation, boolean encrypts) throws GeneralSecurityException {
        cipher = Cipher.getInstance(transformation);
        aes = transformation.equals(AES_GCM);
        mode = encrypts ? Cipher.ENCRYPT_MODE : Cipher.DECRYPT_MODE;
    }

    @Override
    public void setKey(byte[] bytes, int offset, int length) {
        key = new SecretKeySpec(bytes, offset, length, aes ? "AES" : "ChaCha20");
    }

    @Override
    public void init(byte[] nonce, int tagBytes) throws IOException {
        try {
            cipher.init(
                    mode, key, aes ? new GCMParameterSpec(tagBytes * Byte.SIZE, nonce) : new IvParameterSpec(nonce));
        } catch (GeneralSecurityException e) {
            throw new TlsFatalAlert(AlertDescription.internal_error, e);
        }
    }

    @Override
    public int getOutputSize(int inputBytes) {
        return cipher.getOutputSize(inputBytes);
    }

    @Override
    public int doFinal(byte[] additionalData, byte[] input, int offset, int length, byte[] output, int outputOffset)
            throws IOException {
        try {
            cipher.updateAAD(additionalData);
            if (mode == Cipher.ENCRYPT_MODE) {
                return cipher.doFinal(input, offset, length, output, outputOffset);
            }
            plaintext = TlsRecord.withRoom(plaintext, length);
            int bytes = cipher.doFinal(input, offset, length, plaintext, 0);
            System.arraycopy(plaintext, 0, output, outputOffset, bytes);
            return bytes;
        } catch (GeneralSecurityException e) {
            throw new TlsFatalAlert(AlertDescription.bad_record_mac, e);
        }
    }
}
