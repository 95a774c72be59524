package dev.lockstep.cluster.access;

import java.io.IOException;
import java.io.StringWriter;
import java.math.BigInteger;
import java.time.Instant;
import java.util.Date;
import java.util.List;
import java.util.stream.Stream;
import org.bouncycastle.asn1.sec.SECObjectIdentifiers;
import org.bouncycastle.asn1.x500.X500Name;
import org.bouncycastle.asn1.x509.BasicConstraints;
import org.bouncycastle.asn1.x509.ExtendedKeyUsage;
import org.bouncycastle.asn1.x509.Extension;
import org.bouncycastle.asn1.x509.GeneralName;
import org.bouncycastle.asn1.x509.GeneralNames;
import org.bouncycastle.asn1.x509.KeyPurposeId;
import org.bouncycastle.asn1.x509.KeyUsage;
import org.bouncycastle.cert.X509v3CertificateBuilder;
import org.bouncycastle.cert.bc.BcX509v3CertificateBuilder;
import org.bouncycastle.crypto.params.ECNamedDomainParameters;
import org.bouncycastle.crypto.params.ECPrivateKeyParameters;
import org.bouncycastle.crypto.params.ECPublicKeyParameters;
import org.bouncycastle.crypto.util.PrivateKeyInfoFactory;
import org.bouncycastle.operator.ContentSigner;
import org.bouncycastle.operator.DefaultDigestAlgorithmIdentifierFinder;
import org.bouncycastle.operator.DefaultSignatureAlgorithmIdentifierFinder;
import org.bouncycastle.operator.OperatorCreationException;
import org.bouncycastle.operator.bc.BcECContentSignerBuilder;
import org.bouncycastle.util.io.pem.PemObject;
import org.bouncycastle.util.io.pem.PemWriter;

/// Issues a host's certificate for etcd, which has no pre-shared keys.
///
/// The key of the certificate authority is derived from the cluster key, so every host issues its own certificate
/// and no files are copied between hosts. The certificates do not expire; a rotation of the key replaces them.
final class EtcdCertificates {
    private static final ECNamedDomainParameters CURVE = ECNamedDomainParameters.lookup(SECObjectIdentifiers.secp256r1);

    /// RFC 5280 reserves this date for certificates that do not expire.
    private static final Instant NO_EXPIRY = Instant.parse("9999-12-31T23:59:59Z");

    private final ClusterKey clusterKey;
    private final ECPrivateKeyParameters authorityKey;
    private final X500Name authority;
    private final ECPrivateKeyParameters hostKey;
    private final String address;

    /// @param address the host's IP address
    EtcdCertificates(ClusterKey clusterKey, String address) {
        this.clusterKey = clusterKey;
        this.address = address;
        this.authorityKey = deriveKey("lockstep etcd authority");
        this.authority = new X500Name("O=Lockstep,OU=cluster " + clusterKey.fingerprint());
        this.hostKey = deriveKey("lockstep etcd host " + address);
    }

    /// Returns the certificate of the authority, in PEM format.
    String authorityCertificate() throws IOException {
        return sign(builder(authority, authorityKey)
                .addExtension(Extension.basicConstraints, true, new BasicConstraints(true))
                .addExtension(Extension.keyUsage, true, new KeyUsage(KeyUsage.keyCertSign)));
    }

    /// Returns the host's certificate as a server and as a client, in PEM format. It has no common name, which
    /// etcd's HTTP gateway would reject once authentication is enabled.
    ///
    /// @param sources the other IP addresses from which a member connects to its peers
    String hostCertificate(List<String> sources) throws IOException {
        KeyPurposeId[] purposes = {KeyPurposeId.id_kp_serverAuth, KeyPurposeId.id_kp_clientAuth};
        // etcd compares a peer's source address with its certificate. All of 127.0.0.0/8 connects from 127.0.0.1.
        GeneralName[] names = Stream.concat(Stream.of(address, "127.0.0.1"), sources.stream())
                .distinct()
                .map(each -> new GeneralName(GeneralName.iPAddress, each))
                .toArray(GeneralName[]::new);
        return sign(builder(new X500Name("O=Lockstep,OU=host " + address), hostKey)
                .addExtension(Extension.keyUsage, true, new KeyUsage(KeyUsage.digitalSignature))
                .addExtension(Extension.extendedKeyUsage, false, new ExtendedKeyUsage(purposes))
                .addExtension(Extension.subjectAlternativeName, false, new GeneralNames(names)));
    }

    /// Returns the host's private key, in PEM format.
    String hostKey() throws IOException {
        return pem(
                "PRIVATE KEY",
                PrivateKeyInfoFactory.createPrivateKeyInfo(hostKey).getEncoded());
    }

    private ECPrivateKeyParameters deriveKey(String purpose) {
        BigInteger scalar = new BigInteger(1, clusterKey.derive(purpose))
                .mod(CURVE.getN().subtract(BigInteger.ONE))
                .add(BigInteger.ONE);
        return new ECPrivateKeyParameters(scalar, CURVE);
    }

    private X509v3CertificateBuilder builder(X500Name subject, ECPrivateKeyParameters key) throws IOException {
        return new BcX509v3CertificateBuilder(
                authority,
                new BigInteger(1, clusterKey.derive("lockstep etcd serial " + subject), 0, Long.BYTES),
                Date.from(Instant.EPOCH),
                Date.from(NO_EXPIRY),
                subject,
                new ECPublicKeyParameters(CURVE.getG().multiply(key.getD()), CURVE));
    }

    private String sign(X509v3CertificateBuilder certificate) throws IOException {
        var algorithm = new DefaultSignatureAlgorithmIdentifierFinder().find("SHA256withECDSA");
        try {
            ContentSigner signer = new BcECContentSignerBuilder(
                            algorithm, new DefaultDigestAlgorithmIdentifierFinder().find(algorithm))
                    .build(authorityKey);
            return pem("CERTIFICATE", certificate.build(signer).getEncoded());
        } catch (OperatorCreationException e) {
            throw new IllegalStateException("Bouncy Castle has ECDSA with SHA-256", e);
        }
    }

    private static String pem(String label, byte[] content) throws IOException {
        StringWriter text = new StringWriter();
        try (PemWriter writer = new PemWriter(text)) {
            writer.writeObject(new PemObject(label, content));
        }
        return text.toString();
    }
}
