package dev.lockstep.cli.cluster;

import java.io.IOException;
import java.math.BigInteger;
import java.util.Base64;
import java.util.stream.Stream;
import org.bouncycastle.asn1.ASN1Encodable;
import org.bouncycastle.asn1.ASN1Integer;
import org.bouncycastle.asn1.ASN1Object;
import org.bouncycastle.asn1.DERBitString;
import org.bouncycastle.asn1.DERGeneralizedTime;
import org.bouncycastle.asn1.DERSequence;
import org.bouncycastle.asn1.DERUTCTime;
import org.bouncycastle.asn1.sec.SECObjectIdentifiers;
import org.bouncycastle.asn1.x500.X500Name;
import org.bouncycastle.asn1.x509.AlgorithmIdentifier;
import org.bouncycastle.asn1.x509.BasicConstraints;
import org.bouncycastle.asn1.x509.ExtendedKeyUsage;
import org.bouncycastle.asn1.x509.Extension;
import org.bouncycastle.asn1.x509.ExtensionsGenerator;
import org.bouncycastle.asn1.x509.GeneralName;
import org.bouncycastle.asn1.x509.GeneralNames;
import org.bouncycastle.asn1.x509.KeyPurposeId;
import org.bouncycastle.asn1.x509.KeyUsage;
import org.bouncycastle.asn1.x509.SubjectPublicKeyInfo;
import org.bouncycastle.asn1.x509.TBSCertificate;
import org.bouncycastle.asn1.x509.Time;
import org.bouncycastle.asn1.x509.V3TBSCertificateGenerator;
import org.bouncycastle.asn1.x9.X9ObjectIdentifiers;
import org.bouncycastle.crypto.digests.SHA256Digest;
import org.bouncycastle.crypto.params.ECNamedDomainParameters;
import org.bouncycastle.crypto.params.ECPrivateKeyParameters;
import org.bouncycastle.crypto.params.ECPublicKeyParameters;
import org.bouncycastle.crypto.signers.DSADigestSigner;
import org.bouncycastle.crypto.signers.ECDSASigner;
import org.bouncycastle.crypto.signers.HMacDSAKCalculator;
import org.bouncycastle.crypto.util.PrivateKeyInfoFactory;
import org.bouncycastle.crypto.util.SubjectPublicKeyInfoFactory;

/// Issues a host's certificate for etcd, which has no pre-shared keys.
///
/// The key of the certificate authority is derived from the cluster key, so every host issues its own certificate
/// and no files are copied between hosts. The output depends only on the arguments. Like the cluster key, the
/// certificates do not expire.
final class EtcdCertificates {
    private static final ECNamedDomainParameters CURVE = ECNamedDomainParameters.lookup(SECObjectIdentifiers.secp256r1);
    private static final AlgorithmIdentifier SIGNATURE = new AlgorithmIdentifier(X9ObjectIdentifiers.ecdsa_with_SHA256);
    private static final int PEM_COLUMNS = 64;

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
        ExtensionsGenerator extensions = new ExtensionsGenerator();
        extensions.addExtension(Extension.basicConstraints, true, new BasicConstraints(true));
        extensions.addExtension(Extension.keyUsage, true, new KeyUsage(KeyUsage.keyCertSign));
        return issue(authority, authorityKey, extensions);
    }

    /// Returns the host's certificate as a server and as a client, in PEM format. It has no common name, which
    /// etcd's HTTP gateway would reject once authentication is enabled.
    String hostCertificate() throws IOException {
        ExtensionsGenerator extensions = new ExtensionsGenerator();
        extensions.addExtension(Extension.keyUsage, true, new KeyUsage(KeyUsage.digitalSignature));
        extensions.addExtension(Extension.extendedKeyUsage, false, new ExtendedKeyUsage(new KeyPurposeId[] {
            KeyPurposeId.id_kp_serverAuth, KeyPurposeId.id_kp_clientAuth
        }));
        // etcd compares a peer's source address with its certificate. All of 127.0.0.0/8 connects from 127.0.0.1.
        GeneralName[] names = Stream.of(address, "127.0.0.1")
                .distinct()
                .map(each -> new GeneralName(GeneralName.iPAddress, each))
                .toArray(GeneralName[]::new);
        extensions.addExtension(Extension.subjectAlternativeName, false, new GeneralNames(names));
        return issue(new X500Name("O=Lockstep,OU=host " + address), hostKey, extensions);
    }

    /// Returns the host's private key, in PEM format.
    String hostKey() throws IOException {
        return pem("PRIVATE KEY", PrivateKeyInfoFactory.createPrivateKeyInfo(hostKey));
    }

    private ECPrivateKeyParameters deriveKey(String purpose) {
        BigInteger scalar = new BigInteger(1, clusterKey.derive(purpose))
                .mod(CURVE.getN().subtract(BigInteger.ONE))
                .add(BigInteger.ONE);
        return new ECPrivateKeyParameters(scalar, CURVE);
    }

    private String issue(X500Name subject, ECPrivateKeyParameters key, ExtensionsGenerator extensions)
            throws IOException {
        SubjectPublicKeyInfo publicKey = SubjectPublicKeyInfoFactory.createSubjectPublicKeyInfo(
                new ECPublicKeyParameters(CURVE.getG().multiply(key.getD()), CURVE));
        V3TBSCertificateGenerator generator = new V3TBSCertificateGenerator();
        generator.setSerialNumber(new ASN1Integer(
                new BigInteger(1, clusterKey.derive("lockstep etcd serial " + subject), 0, Long.BYTES)));
        generator.setSignature(SIGNATURE);
        generator.setIssuer(authority);
        generator.setSubject(subject);
        generator.setStartDate(new Time(new DERUTCTime("700101000000Z")));
        // RFC 5280 reserves this date for certificates that do not expire.
        generator.setEndDate(new Time(new DERGeneralizedTime("99991231235959Z")));
        generator.setSubjectPublicKeyInfo(publicKey);
        generator.setExtensions(extensions.generate());
        TBSCertificate content = generator.generateTBSCertificate();

        byte[] signed = content.getEncoded();
        DSADigestSigner signer =
                new DSADigestSigner(new ECDSASigner(new HMacDSAKCalculator(new SHA256Digest())), new SHA256Digest());
        signer.init(true, authorityKey);
        signer.update(signed, 0, signed.length);
        return pem("CERTIFICATE", new DERSequence(new ASN1Encodable[] {
            content, SIGNATURE, new DERBitString(signer.generateSignature())
        }));
    }

    private static String pem(String label, ASN1Object content) throws IOException {
        String text = Base64.getMimeEncoder(PEM_COLUMNS, new byte[] {'\n'}).encodeToString(content.getEncoded());
        return "-----BEGIN %1$s-----\n%2$s\n-----END %1$s-----\n".formatted(label, text);
    }
}
