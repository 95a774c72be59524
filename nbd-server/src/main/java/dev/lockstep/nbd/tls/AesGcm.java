package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.security.GeneralSecurityException;
import javax.crypto.Cipher;
import javax.crypto.SecretKey;
import javax.crypto.spec.GCMParameterSpec;
import javax.crypto.spec.SecretKeySpec;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.crypto.impl.TlsAEADCipherImpl;
import org.jspecify.annotations.Nullable;

/// Encrypts or decrypts the records of one direction with the JDK's AES-GCM. Not thread-safe.
///
/// Bouncy Castle's own adapter searches the security providers for each record.
final class AesGcm implements TlsAEADCipherImpl {
    static final String TRANSFORMATION = "AES/GCM/NoPadding";

    private final Cipher cipher;
    private final int mode;
    private @Nullable SecretKey key;

    /// Receives a decrypted record, and grows with the records. To decrypt in place, the JDK would allocate an array as
    /// large as the caller's for each.
    private byte[] plaintext = new byte[0];

    AesGcm(boolean encrypts) throws GeneralSecurityException {
        cipher = Cipher.getInstance(TRANSFORMATION);
        mode = encrypts ? Cipher.ENCRYPT_MODE : Cipher.DECRYPT_MODE;
    }

    @Override
    public void setKey(byte[] bytes, int offset, int length) {
        key = new SecretKeySpec(bytes, offset, length, "AES");
    }

    @Override
    public void init(byte[] nonce, int tagBytes) throws IOException {
        try {
            cipher.init(mode, key, new GCMParameterSpec(tagBytes * Byte.SIZE, nonce));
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
