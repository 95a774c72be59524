package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.SecureRandom;
import java.security.spec.AlgorithmParameterSpec;
import org.bouncycastle.jcajce.util.DefaultJcaJceHelper;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.EncryptionAlgorithm;
import org.bouncycastle.tls.NamedGroup;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.crypto.Tls13Verifier;
import org.bouncycastle.tls.crypto.TlsCipher;
import org.bouncycastle.tls.crypto.TlsCryptoParameters;
import org.bouncycastle.tls.crypto.TlsECConfig;
import org.bouncycastle.tls.crypto.TlsECDomain;
import org.bouncycastle.tls.crypto.TlsStreamSigner;
import org.bouncycastle.tls.crypto.TlsStreamVerifier;
import org.bouncycastle.tls.crypto.impl.TlsAEADCipher;
import org.bouncycastle.tls.crypto.impl.TlsAEADCipherImpl;
import org.bouncycastle.tls.crypto.impl.jcajce.JcaTlsCrypto;
import org.jspecify.annotations.Nullable;

/// Provides the JDK's ciphers and signatures to Bouncy Castle's TLS implementation.
final class BouncyCrypto extends JcaTlsCrypto {
    /// Holds no per-connection state.
    static final BouncyCrypto SHARED = new BouncyCrypto();

    private static final int CHACHA20_KEY_BYTES = 32;
    private static final int POLY1305_TAG_BYTES = 16;

    private BouncyCrypto() {
        super(new DefaultJcaJceHelper(), new SecureRandom(), new SecureRandom());
    }

    /// The JDK has a single name for all RSASSA-PSS signatures; the digest is a parameter.
    private static String jdkName(String algorithm) {
        return algorithm.endsWith("WITHRSAANDMGF1") ? "RSASSA-PSS" : algorithm;
    }

    @Override
    public TlsECDomain createECDomain(TlsECConfig config) {
        return config.getNamedGroup() == NamedGroup.x25519
                ? () -> new X25519Agreement(this)
                : super.createECDomain(config);
    }

    @Override
    public boolean hasEncryptionAlgorithm(int algorithm) {
        return algorithm == EncryptionAlgorithm.CHACHA20_POLY1305 || super.hasEncryptionAlgorithm(algorithm);
    }

    @Override
    public TlsCipher createCipher(TlsCryptoParameters parameters, int algorithm, int mac) throws IOException {
        if (algorithm != EncryptionAlgorithm.CHACHA20_POLY1305) {
            return super.createCipher(parameters, algorithm, mac);
        }
        try {
            return new TlsAEADCipher(
                    parameters,
                    new RecordCipher(RecordCipher.CHACHA20_POLY1305, true),
                    new RecordCipher(RecordCipher.CHACHA20_POLY1305, false),
                    CHACHA20_KEY_BYTES,
                    POLY1305_TAG_BYTES,
                    TlsAEADCipher.AEAD_CHACHA20_POLY1305,
                    null);
        } catch (GeneralSecurityException e) {
            throw new TlsFatalAlert(AlertDescription.internal_error, e);
        }
    }

    @Override
    protected TlsAEADCipherImpl createAEADCipher(
            String transformation, String algorithm, int keyBytes, boolean encrypts) throws GeneralSecurityException {
        return transformation.equals(RecordCipher.AES_GCM)
                ? new RecordCipher(transformation, encrypts)
                : super.createAEADCipher(transformation, algorithm, keyBytes, encrypts);
    }

    @Override
    protected TlsStreamSigner createStreamSigner(
            String algorithm, @Nullable AlgorithmParameterSpec parameter, PrivateKey key, boolean needsRandom)
            throws IOException {
        return super.createStreamSigner(jdkName(algorithm), parameter, key, needsRandom);
    }

    @Override
    protected TlsStreamVerifier createStreamVerifier(
            String algorithm, @Nullable AlgorithmParameterSpec parameter, byte[] signature, PublicKey key)
            throws IOException {
        return super.createStreamVerifier(jdkName(algorithm), parameter, signature, key);
    }

    @Override
    protected Tls13Verifier createTls13Verifier(
            String algorithm, @Nullable AlgorithmParameterSpec parameter, PublicKey key) throws IOException {
        return super.createTls13Verifier(jdkName(algorithm), parameter, key);
    }
}
