package dev.lockstep.nbd.tls;

import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.file.Path;
import java.security.AlgorithmParameters;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.PrivateKey;
import java.security.cert.CRL;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.security.spec.InvalidKeySpecException;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.List;
import java.util.Set;
import javax.crypto.Cipher;
import javax.crypto.EncryptedPrivateKeyInfo;
import javax.crypto.SecretKey;
import javax.crypto.SecretKeyFactory;
import javax.crypto.spec.PBEKeySpec;
import org.bouncycastle.asn1.ASN1ObjectIdentifier;
import org.bouncycastle.asn1.DERNull;
import org.bouncycastle.asn1.pkcs.PKCSObjectIdentifiers;
import org.bouncycastle.asn1.pkcs.PrivateKeyInfo;
import org.bouncycastle.asn1.pkcs.RSAPrivateKey;
import org.bouncycastle.asn1.sec.ECPrivateKey;
import org.bouncycastle.asn1.x509.AlgorithmIdentifier;
import org.bouncycastle.asn1.x9.X9ObjectIdentifiers;
import org.jspecify.annotations.Nullable;

/// Loads certificates, revocation lists and private keys from PEM files. One file may contain
/// several kinds; each method picks its own. Every error names the file.
final class Pem {
    private static final ASN1ObjectIdentifier RSA = PKCSObjectIdentifiers.rsaEncryption;
    private static final ASN1ObjectIdentifier RSA_PSS = PKCSObjectIdentifiers.id_RSASSA_PSS;
    private static final ASN1ObjectIdentifier EC = X9ObjectIdentifiers.id_ecPublicKey;

    private static final Set<String> CERTIFICATES = Set.of("CERTIFICATE", "X509 CERTIFICATE", "PKCS7");

    private Pem() {}

    /// Returns the certificates of a file in their order, at least one.
    static List<X509Certificate> certificates(Path file) throws IOException {
        List<X509Certificate> found = new ArrayList<>();
        for (PemBlock block : PemBlock.read(file)) {
            try {
                if (block.isDer() || CERTIFICATES.contains(block.label())) {
                    factory().generateCertificates(block.stream()).forEach(each -> found.add((X509Certificate) each));
                } else if (block.label().equals("TRUSTED CERTIFICATE")) {
                    // OpenSSL appends its trust settings to the certificate.
                    found.add((X509Certificate) factory().generateCertificate(block.stream()));
                }
            } catch (CertificateException e) {
                throw block.error("invalid certificate", e);
            }
        }
        if (found.isEmpty()) {
            throw missing(file, "certificate", "CERTIFICATE");
        }
        return found;
    }

    /// Returns the revocation lists of a file, at least one.
    static Collection<? extends CRL> revocations(Path file) throws IOException {
        List<CRL> found = new ArrayList<>();
        for (PemBlock block : PemBlock.read(file)) {
            try {
                if (block.isDer()
                        || block.label().endsWith("CRL")
                        || block.label().equals("PKCS7")) {
                    found.addAll(factory().generateCRLs(block.stream()));
                }
            } catch (GeneralSecurityException e) {
                throw block.error("invalid revocation list", e);
            }
        }
        if (found.isEmpty()) {
            throw missing(file, "revocation list", "X509 CRL");
        }
        return found;
    }

    /// Returns whether a file contains a private key.
    static boolean hasPrivateKey(Path file) throws IOException {
        return PemBlock.read(file).stream().anyMatch(PemBlock::isPrivateKey);
    }

    /// Returns the first private key of a file: RSA, EC or Ed25519, in PKCS#8, or in the older
    /// forms that OpenSSL and GnuTLS write for RSA and EC.
    ///
    /// @param password of the key, or null if it is not encrypted
    static PrivateKey privateKey(Path file, char @Nullable [] password) throws IOException {
        for (PemBlock block : PemBlock.read(file)) {
            try {
                if (block.isPrivateKey()) {
                    return privateKey(file, block, password);
                }
            } catch (GeneralSecurityException | IllegalArgumentException | IllegalStateException e) {
                throw block.error("invalid private key", e);
            }
        }
        throw missing(file, "private key", "PRIVATE KEY");
    }

    private static IOException missing(Path file, String what, String label) {
        return new IOException("%s contains no %s; expected a line -----BEGIN %s-----".formatted(file, what, label));
    }

    private static PrivateKey privateKey(Path file, PemBlock part, char @Nullable [] password)
            throws IOException, GeneralSecurityException {
        if (part.hasHeaders()) {
            throw new IOException(
                    "the private key in %s uses legacy PEM encryption; convert it with `openssl pkcs8 -topk8`"
                            .formatted(file));
        }
        PrivateKeyInfo info = switch (part.label()) {
            case "PRIVATE KEY" -> PrivateKeyInfo.getInstance(part.content());
            case "ENCRYPTED PRIVATE KEY" -> PrivateKeyInfo.getInstance(decrypted(file, part.content(), password));
            case "RSA PRIVATE KEY" ->
                new PrivateKeyInfo(
                        new AlgorithmIdentifier(RSA, DERNull.INSTANCE), RSAPrivateKey.getInstance(part.content()));
            case "EC PRIVATE KEY" -> {
                ECPrivateKey key = ECPrivateKey.getInstance(part.content());
                yield new PrivateKeyInfo(new AlgorithmIdentifier(EC, key.getParametersObject()), key);
            }
            default ->
                throw new IOException(
                        "%s contains a key in the unsupported format '%s'; use PKCS#8".formatted(file, part.label()));
        };
        ASN1ObjectIdentifier kind = info.getPrivateKeyAlgorithm().getAlgorithm();
        String algorithm =
                kind.equals(RSA) ? "RSA" : kind.equals(RSA_PSS) ? "RSASSA-PSS" : kind.equals(EC) ? "EC" : "EdDSA";
        return KeyFactory.getInstance(algorithm).generatePrivate(new PKCS8EncodedKeySpec(info.getEncoded()));
    }

    /// Decrypts a PKCS#8 key. A password read from a file is also tried without its line end and
    /// byte order mark.
    private static byte[] decrypted(Path file, byte[] encrypted, char @Nullable [] password)
            throws IOException, GeneralSecurityException {
        if (password == null) {
            throw new IOException(
                    "the private key in %s is encrypted, and its password is missing; pass passwordid=SECRET"
                            .formatted(file));
        }
        try {
            return decrypt(encrypted, password);
        } catch (InvalidKeySpecException e) {
            char[] stripped =
                    TextFile.strip(new String(password).replace("\ufeff", "")).toCharArray();
            if (Arrays.equals(stripped, password)) {
                throw new IOException("the password of %s is wrong".formatted(file), e);
            }
            return decrypted(file, encrypted, stripped);
        }
    }

    private static byte[] decrypt(byte[] encrypted, char[] password) throws IOException, GeneralSecurityException {
        EncryptedPrivateKeyInfo info = new EncryptedPrivateKeyInfo(encrypted);
        AlgorithmParameters parameters = info.getAlgParameters();
        boolean general = info.getAlgName().equals("PBES2") || info.getAlgName().startsWith("1.2.840.113549.1.5.13");
        String algorithm = general ? parameters.toString() : info.getAlgName();
        Cipher cipher = Cipher.getInstance(algorithm);
        SecretKey key = SecretKeyFactory.getInstance(algorithm).generateSecret(new PBEKeySpec(password));
        cipher.init(Cipher.DECRYPT_MODE, key, parameters);
        return info.getKeySpec(cipher).getEncoded();
    }

    private static CertificateFactory factory() throws CertificateException {
        return CertificateFactory.getInstance("X.509");
    }
}
