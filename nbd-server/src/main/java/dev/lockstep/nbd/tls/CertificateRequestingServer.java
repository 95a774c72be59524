package dev.lockstep.nbd.tls;

import java.io.IOException;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.security.interfaces.ECKey;
import java.security.interfaces.EdECKey;
import java.util.Arrays;
import java.util.List;
import java.util.Vector;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLException;
import javax.net.ssl.X509TrustManager;
import javax.security.auth.x500.X500Principal;
import org.bouncycastle.tls.AlertDescription;
import org.bouncycastle.tls.Certificate;
import org.bouncycastle.tls.CertificateEntry;
import org.bouncycastle.tls.CertificateRequest;
import org.bouncycastle.tls.CipherSuite;
import org.bouncycastle.tls.ClientCertificateType;
import org.bouncycastle.tls.DefaultTlsCredentialedSigner;
import org.bouncycastle.tls.DefaultTlsServer;
import org.bouncycastle.tls.KeyExchangeAlgorithm;
import org.bouncycastle.tls.ProtocolVersion;
import org.bouncycastle.tls.SignatureAndHashAlgorithm;
import org.bouncycastle.tls.SignatureScheme;
import org.bouncycastle.tls.TlsCredentials;
import org.bouncycastle.tls.TlsFatalAlert;
import org.bouncycastle.tls.TlsServerProtocol;
import org.bouncycastle.tls.TlsUtils;
import org.bouncycastle.tls.crypto.TlsCertificate;
import org.bouncycastle.tls.crypto.TlsCryptoParameters;
import org.bouncycastle.tls.crypto.TlsSigner;
import org.bouncycastle.tls.crypto.impl.jcajce.JcaDefaultTlsCredentialedSigner;
import org.bouncycastle.tls.crypto.impl.jcajce.JcaTlsCertificate;
import org.bouncycastle.tls.crypto.impl.jcajce.JcaTlsEd25519Signer;
import org.bouncycastle.tls.crypto.impl.jcajce.JcaTlsEd448Signer;
import org.jspecify.annotations.Nullable;

/// A TLS server that requests a client certificate.
///
/// In TLS 1.3 the JDK's server omits the PKCS #1 signature schemes from its certificate request.
/// GnuTLS, and therefore QEMU and libnbd, concludes that no RSA certificate is acceptable. This server
/// lists them, as the servers of OpenSSL and GnuTLS do.
final class CertificateRequestingServer extends DefaultTlsServer {
    /// The signature schemes for the server and its clients, in order of preference.
    private static final int[] SIGNATURES = {
        SignatureScheme.ed25519,
        SignatureScheme.ed448,
        SignatureScheme.ecdsa_secp256r1_sha256,
        SignatureScheme.ecdsa_secp384r1_sha384,
        SignatureScheme.ecdsa_secp521r1_sha512,
        SignatureScheme.rsa_pss_rsae_sha256,
        SignatureScheme.rsa_pss_rsae_sha384,
        SignatureScheme.rsa_pss_rsae_sha512,
        SignatureScheme.rsa_pss_pss_sha256,
        SignatureScheme.rsa_pss_pss_sha384,
        SignatureScheme.rsa_pss_pss_sha512,
        SignatureScheme.rsa_pkcs1_sha256,
        SignatureScheme.rsa_pkcs1_sha384,
        SignatureScheme.rsa_pkcs1_sha512,
    };

    private static final int[] CIPHER_SUITES = {
        CipherSuite.TLS_AES_256_GCM_SHA384,
        CipherSuite.TLS_AES_128_GCM_SHA256,
        CipherSuite.TLS_CHACHA20_POLY1305_SHA256,
        CipherSuite.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,
        CipherSuite.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
        CipherSuite.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
        CipherSuite.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
        CipherSuite.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
        CipherSuite.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
    };

    private final BouncySession session;
    private final OwnKey own;
    private final X509TrustManager trust;
    private @Nullable X500Principal shown;

    private CertificateRequestingServer(BouncySession session, OwnKey own, X509TrustManager trust) {
        super(BouncyCrypto.SHARED);
        this.session = session;
        this.own = own;
        this.trust = trust;
    }

    /// @param trust verifies client certificates
    static SSLEngine engine(OwnKey own, X509TrustManager trust) {
        BouncySession session = new BouncySession();
        return new BouncyEngine(false, session, () -> {
            TlsServerProtocol protocol = new TlsServerProtocol();
            protocol.accept(new CertificateRequestingServer(session, own, trust));
            return protocol;
        });
    }

    @Override
    protected ProtocolVersion[] getSupportedVersions() {
        return BouncyEngine.VERSIONS;
    }

    /// TLS 1.2 suites depend on the type of the server's key.
    @Override
    protected int[] getSupportedCipherSuites() {
        int unfit = own.key().getAlgorithm().startsWith("RSA")
                ? KeyExchangeAlgorithm.ECDHE_ECDSA
                : KeyExchangeAlgorithm.ECDHE_RSA;
        int[] fitting = Arrays.stream(CIPHER_SUITES)
                .filter(suite -> TlsUtils.getKeyExchangeAlgorithm(suite) != unfit)
                .toArray();
        return TlsUtils.getSupportedCipherSuites(BouncyCrypto.SHARED, fitting);
    }

    @Override
    public TlsCredentials getCredentials() throws IOException {
        boolean latest = TlsUtils.isTLSv13(context);
        CertificateEntry[] entries = own.chain().stream()
                .map(each -> new JcaTlsCertificate(BouncyCrypto.SHARED, each))
                .map(each -> new CertificateEntry(each, null))
                .toArray(CertificateEntry[]::new);
        Certificate certificate = new Certificate(latest ? TlsUtils.EMPTY_BYTES : null, entries);
        TlsCryptoParameters parameters = new TlsCryptoParameters(context);
        SignatureAndHashAlgorithm signature = signature(latest);
        TlsSigner edwards = switch (SignatureScheme.from(signature)) {
            case SignatureScheme.ed25519 -> new JcaTlsEd25519Signer(BouncyCrypto.SHARED, own.key());
            case SignatureScheme.ed448 -> new JcaTlsEd448Signer(BouncyCrypto.SHARED, own.key());
            default -> null;
        };
        return edwards == null
                ? new JcaDefaultTlsCredentialedSigner(
                        parameters, BouncyCrypto.SHARED, own.key(), certificate, signature)
                : new DefaultTlsCredentialedSigner(parameters, edwards, certificate, signature);
    }

    /// Returns the best signature scheme that both the server's key and the client support.
    private SignatureAndHashAlgorithm signature(boolean latest) throws IOException {
        List<?> understood = context.getSecurityParametersHandshake().getClientSigAlgs();
        for (int scheme : SIGNATURES) {
            SignatureAndHashAlgorithm signature = SignatureScheme.getSignatureAndHashAlgorithm(scheme);
            boolean fits = understood == null || understood.contains(signature);
            if (fits && isMadeBy(own.key(), scheme, latest)) {
                return signature;
            }
        }
        throw new TlsFatalAlert(
                AlertDescription.handshake_failure,
                new SSLException("the client supports no signature algorithm for the server's key"));
    }

    private static boolean isMadeBy(PrivateKey key, int scheme, boolean latest) {
        String name = SignatureScheme.getName(scheme);
        return switch (key.getAlgorithm()) {
            case "RSA" -> name.startsWith("rsa_pss_rsae") || (!latest && name.startsWith("rsa_pkcs1"));
            case "RSASSA-PSS" -> name.startsWith("rsa_pss_pss");
            case "EC" ->
                name.startsWith("ecdsa_secp%dr1"
                        .formatted(((ECKey) key).getParams().getOrder().bitLength()));
            default ->
                key instanceof EdECKey edwards
                        && name.equalsIgnoreCase(edwards.getParams().getName());
        };
    }

    @Override
    public CertificateRequest getCertificateRequest() throws IOException {
        return TlsUtils.isTLSv13(context)
                ? new CertificateRequest(TlsUtils.EMPTY_BYTES, signatures(), null, null)
                : new CertificateRequest(
                        new short[] {ClientCertificateType.ecdsa_sign, ClientCertificateType.rsa_sign},
                        signatures(),
                        null);
    }

    @SuppressWarnings("JdkObsolete") // Bouncy Castle wants vectors
    private static Vector<SignatureAndHashAlgorithm> signatures() {
        return new Vector<>(Arrays.stream(SIGNATURES)
                .mapToObj(SignatureScheme::getSignatureAndHashAlgorithm)
                .toList());
    }

    @Override
    public void notifyClientCertificate(Certificate certificate) throws IOException {
        if (certificate == null || certificate.isEmpty()) {
            throw new TlsFatalAlert(
                    TlsUtils.isTLSv13(context)
                            ? AlertDescription.certificate_required
                            : AlertDescription.bad_certificate,
                    new SSLException("the client sent no certificate"));
        }
        TlsCertificate[] sent = certificate.getCertificateList();
        X509Certificate[] chain = new X509Certificate[sent.length];
        for (int i = 0; i < chain.length; i++) {
            chain[i] = JcaTlsCertificate.convert(BouncyCrypto.SHARED, sent[i]).getX509Certificate();
        }
        try {
            trust.checkClientTrusted(chain, chain[0].getPublicKey().getAlgorithm());
        } catch (CertificateException e) {
            throw new TlsFatalAlert(AlertDescription.bad_certificate, e);
        }
        shown = chain[0].getSubjectX500Principal();
    }

    /// Only at this point has the client proved that it holds the certificate's key.
    @Override
    public void notifyHandshakeComplete() throws IOException {
        super.notifyHandshakeComplete();
        X500Principal proved = shown;
        if (proved != null) {
            session.setPeer(proved);
        }
    }
}
