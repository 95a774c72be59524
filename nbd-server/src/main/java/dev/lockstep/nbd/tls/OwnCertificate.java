package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.PrivateKey;
import java.security.PublicKey;
import java.security.Signature;
import java.security.cert.CertPathValidator;
import java.security.cert.CertificateExpiredException;
import java.security.cert.CertificateFactory;
import java.security.cert.CertificateNotYetValidException;
import java.security.cert.PKIXParameters;
import java.security.cert.TrustAnchor;
import java.security.cert.X509Certificate;
import java.security.interfaces.RSAKey;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// Sanity checks for the local certificate.
final class OwnCertificate {
    private static final byte[] SAMPLE = {1, 2, 3};

    private OwnCertificate() {}

    static void requirePair(Path certificateFile, X509Certificate certificate, Path keyFile, PrivateKey key)
            throws IOException {
        try {
            if (isPair(certificate.getPublicKey(), key)) {
                return;
            }
        } catch (GeneralSecurityException e) {
            throw new IOException("the key in %s cannot be used: %s".formatted(keyFile, e.getMessage()), e);
        }
        throw new IOException("the key in %s does not match the certificate in %s".formatted(keyFile, certificateFile));
    }

    /// Checks that a peer with the same certificate authorities would accept the certificate now.
    static void requireValid(Path certificateFile, Path authorities) throws IOException {
        List<X509Certificate> chain = Pem.certificates(certificateFile);
        try {
            chain.getFirst().checkValidity();
            if (!Files.exists(authorities)) {
                return;
            }
            Set<TrustAnchor> anchors = new HashSet<>();
            for (X509Certificate authority : Pem.certificates(authorities)) {
                anchors.add(new TrustAnchor(authority, null));
            }
            PKIXParameters parameters = new PKIXParameters(anchors);
            parameters.setRevocationEnabled(false);
            CertPathValidator.getInstance("PKIX")
                    .validate(CertificateFactory.getInstance("X.509").generateCertPath(chain), parameters);
        } catch (CertificateExpiredException | CertificateNotYetValidException e) {
            throw new IOException(
                    "the certificate in %s is expired or not yet valid (%s)".formatted(certificateFile, e.getMessage()),
                    e);
        } catch (GeneralSecurityException e) {
            throw new IOException(
                    "the certificate in %s is not signed by an authority in %s (%s)"
                            .formatted(certificateFile, authorities, e.getMessage()),
                    e);
        }
    }

    private static boolean isPair(PublicKey open, PrivateKey secret) throws GeneralSecurityException {
        if (!open.getAlgorithm().equals(secret.getAlgorithm())) {
            return false;
        }
        if (open instanceof RSAKey one && secret instanceof RSAKey other) {
            return one.getModulus().equals(other.getModulus());
        }
        Signature signature = Signature.getInstance(secret.getAlgorithm().equals("EC") ? "SHA256withECDSA" : "EdDSA");
        signature.initSign(secret);
        signature.update(SAMPLE);
        byte[] signed = signature.sign();
        signature.initVerify(open);
        signature.update(SAMPLE);
        return signature.verify(signed);
    }
}
