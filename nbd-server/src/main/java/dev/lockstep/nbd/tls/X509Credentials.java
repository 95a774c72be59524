package dev.lockstep.nbd.tls;

import dev.lockstep.nbd.FailureLog;
import dev.lockstep.nbd.UriTls;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.CertPathBuilder;
import java.security.cert.CertStore;
import java.security.cert.CollectionCertStoreParameters;
import java.security.cert.PKIXBuilderParameters;
import java.security.cert.PKIXRevocationChecker;
import java.security.cert.X509CertSelector;
import java.security.cert.X509Certificate;
import java.time.Instant;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import javax.net.ssl.CertPathTrustManagerParameters;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// X.509 credentials in a directory. See [TlsCredentials#x509].
final class X509Credentials implements TlsCredentials {
    private static final String[] PROTOCOLS = {"TLSv1.3", "TLSv1.2"};

    /// Key stores require a password. These stores are never written to disk.
    private static final char[] NO_PASSWORD = {};

    private final @Nullable Path dir;
    private final Endpoint endpoint;
    private final boolean verifyPeer;
    private final char @Nullable [] password;
    private final boolean sanityCheck;
    private final ReloadedFiles<Engines> engines;
    private final FailureLog failures = new FailureLog(LoggerFactory.getLogger(TlsCredentials.class));

    /// Creates engines. `host` is null for a server.
    private interface Engines {
        SSLEngine make(@Nullable String host);
    }

    X509Credentials(
            @Nullable Path dir,
            Endpoint endpoint,
            boolean verifyPeer,
            char @Nullable [] password,
            boolean sanityCheck) {
        this.dir = dir;
        this.endpoint = endpoint;
        this.verifyPeer = verifyPeer;
        this.password = password;
        this.sanityCheck = sanityCheck;
        this.engines = dir == null
                ? new ReloadedFiles<>(List.of(), this::loadAnonymous)
                : new ReloadedFiles<>(
                        List.of(
                                dir.resolve("ca-cert.pem"),
                                dir.resolve("ca-crl.pem"),
                                own(dir, "cert"),
                                own(dir, "key")),
                        () -> load(dir));
    }

    boolean verifiesPeer() {
        return verifyPeer;
    }

    @Override
    public UriTls toUri(@Nullable String hostname) {
        return new UriTls(dir == null ? null : dir.toAbsolutePath(), null, null, hostname, verifyPeer);
    }

    @Override
    public Endpoint endpoint() {
        return endpoint;
    }

    @Override
    public void check() throws IOException {
        engines.current();
        if (sanityCheck && dir != null && Files.exists(own(dir, "cert"))) {
            OwnCertificate.requireValid(own(dir, "cert"), dir.resolve("ca-cert.pem"));
        }
    }

    @Override
    public SSLEngine newEngine(@Nullable String host) throws IOException {
        return engines.current().make(host);
    }

    private SSLEngine engine(SSLContext context, @Nullable String host) {
        boolean client = endpoint == Endpoint.CLIENT;
        SSLEngine engine = host == null ? context.createSSLEngine() : context.createSSLEngine(host, -1);
        engine.setUseClientMode(client);
        SSLParameters parameters = engine.getSSLParameters();
        parameters.setProtocols(PROTOCOLS);
        if (client && verifyPeer && host != null) {
            parameters.setEndpointIdentificationAlgorithm("HTTPS");
        }
        engine.setSSLParameters(parameters);
        return new HeapEngine(engine);
    }

    @Override
    public String toString() {
        return "certificates" + (dir == null ? "" : " in " + dir);
    }

    private Path own(Path directory, String what) {
        return directory.resolve("%s-%s.pem".formatted(endpoint.name().toLowerCase(Locale.ROOT), what));
    }

    private Engines loadAnonymous() throws IOException {
        return jdk(null, verifyPeer ? null : new TrustManager[] {new AcceptAllTrustManager()});
    }

    private Engines load(Path directory) throws IOException {
        TrustManager[] trust = verifyPeer
                ? trust(directory.resolve("ca-cert.pem"), directory.resolve("ca-crl.pem"))
                : new TrustManager[] {new AcceptAllTrustManager()};
        if (endpoint == Endpoint.CLIENT
                && !Files.exists(own(directory, "cert"))
                && !Files.exists(own(directory, "key"))) {
            return jdk(null, trust);
        }
        OwnKey own = ownKey(own(directory, "cert"), own(directory, "key"));
        if (endpoint == Endpoint.CLIENT) {
            return jdk(keys(own, own(directory, "cert")), trust);
        }
        Engines server = verifyPeer
                ? _ -> CertificateRequestingServer.engine(own, (X509TrustManager) trust[0])
                : jdk(keys(own, own(directory, "cert")), trust);
        List<Validity> periods = Validity.of(own(directory, "cert"), own.chain(), verifyPeer);
        return host -> {
            periods.forEach(period -> period.check(Instant.now(), failures));
            return server.make(host);
        };
    }

    /// Returns a client context that verifies the server.
    SSLContext context(Path directory) throws IOException {
        Path certificate = own(directory, "cert");
        return context(
                Files.exists(certificate) ? keys(ownKey(certificate, own(directory, "key")), certificate) : null,
                trust(directory.resolve("ca-cert.pem"), directory.resolve("ca-crl.pem")));
    }

    private Engines jdk(KeyManager @Nullable [] keys, TrustManager @Nullable [] trust) throws IOException {
        SSLContext context = context(keys, trust);
        return host -> engine(context, host);
    }

    private static SSLContext context(KeyManager @Nullable [] keys, TrustManager @Nullable [] trust)
            throws IOException {
        try {
            SSLContext made = SSLContext.getInstance("TLS");
            made.init(keys, trust, null);
            return made;
        } catch (GeneralSecurityException e) {
            throw new IOException("TLS is not available: " + e.getMessage(), e);
        }
    }

    /// Without a key file, the key may be in the certificate's file.
    private OwnKey ownKey(Path certificateFile, Path separateKeyFile) throws IOException {
        List<X509Certificate> chain = Pem.certificates(certificateFile);
        Path keyFile = !Files.exists(separateKeyFile) && Pem.hasPrivateKey(certificateFile)
                ? certificateFile
                : separateKeyFile;
        PrivateKey key = Pem.privateKey(keyFile, password);
        OwnCertificate.requirePair(certificateFile, chain.getFirst(), keyFile, key);
        return new OwnKey(key, chain);
    }

    private static KeyManager[] keys(OwnKey own, Path certificateFile) throws IOException {
        try {
            KeyStore store = emptyStore();
            store.setKeyEntry("own", own.key(), NO_PASSWORD, own.chain().toArray(X509Certificate[]::new));
            KeyManagerFactory factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
            factory.init(store, NO_PASSWORD);
            return factory.getKeyManagers();
        } catch (GeneralSecurityException e) {
            throw new IOException(
                    "the certificate in %s cannot be used: %s".formatted(certificateFile, e.getMessage()), e);
        }
    }

    /// Revocation is checked only if a CRL file exists. It must then cover every certificate.
    private static TrustManager[] trust(Path authorities, Path revoked) throws IOException {
        try {
            KeyStore store = emptyStore();
            int number = 0;
            for (X509Certificate authority : Pem.certificates(authorities)) {
                store.setCertificateEntry("ca" + number++, authority);
            }
            PKIXBuilderParameters parameters = new PKIXBuilderParameters(store, new X509CertSelector());
            parameters.setRevocationEnabled(false);
            if (Files.exists(revoked)) {
                parameters.addCertStore(CertStore.getInstance(
                        "Collection", new CollectionCertStoreParameters(Pem.revocations(revoked))));
                PKIXRevocationChecker checker = (PKIXRevocationChecker)
                        CertPathBuilder.getInstance("PKIX").getRevocationChecker();
                checker.setOptions(
                        EnumSet.of(PKIXRevocationChecker.Option.PREFER_CRLS, PKIXRevocationChecker.Option.NO_FALLBACK));
                parameters.addCertPathChecker(checker);
            }
            TrustManagerFactory factory = TrustManagerFactory.getInstance("PKIX");
            factory.init(new CertPathTrustManagerParameters(parameters));
            return factory.getTrustManagers();
        } catch (GeneralSecurityException e) {
            throw new IOException(
                    "the certificates in %s cannot be used: %s".formatted(authorities, e.getMessage()), e);
        }
    }

    /// A PKCS12 store would derive a key from the empty password twice, which takes a new JVM up to half a second.
    private static KeyStore emptyStore() throws GeneralSecurityException, IOException {
        KeyStore store = KeyStore.getInstance("JKS");
        store.load(null, NO_PASSWORD);
        return store;
    }
}
