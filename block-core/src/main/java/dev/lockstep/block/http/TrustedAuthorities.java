package dev.lockstep.block.http;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.TextFile;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.jspecify.annotations.Nullable;

/// The certificate authorities that an HTTPS client accepts. They are loaded by the first connection that uses TLS.
///
/// @hidden
public final class TrustedAuthorities {
    private static final String SYSTEM = "/etc/ssl/certs/ca-certificates.crt";

    private final boolean verifies;
    private final String file;
    private volatile @Nullable SSLSocketFactory sockets;

    /// Accepts the authorities in a PEM file, by default `SSL_CERT_FILE` or the system's; or else any server.
    public TrustedAuthorities(boolean verifies, @Nullable String file) {
        this.verifies = verifies;
        this.file = file != null ? file : System.getenv().getOrDefault("SSL_CERT_FILE", SYSTEM);
    }

    void applyTo(HttpsURLConnection connection) throws BlockException {
        try {
            if (!verifies) {
                connection.setHostnameVerifier((_, _) -> true);
            }
            if (sockets == null) {
                sockets = !verifies
                        ? sockets(new AnyServer())
                        : file.equals(SYSTEM) && Files.notExists(Path.of(file))
                                ? connection.getSSLSocketFactory()
                                : trusting(TextFile.read(Path.of(file)).text());
            }
            connection.setSSLSocketFactory(sockets);
        } catch (IOException | GeneralSecurityException e) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "cannot use the CA file %s: %s. Set cainfo or SSL_CERT_FILE to a PEM file"
                            .formatted(file, e instanceof IOException io ? FileErrors.reason(io) : e.getMessage()));
        }
    }

    /// Returns sockets that accept only the authorities in a PEM text.
    public static SSLSocketFactory trusting(String pem) throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        for (Certificate certificate : CertificateFactory.getInstance("X.509")
                .generateCertificates(new ByteArrayInputStream(pem.getBytes(StandardCharsets.UTF_8)))) {
            store.setCertificateEntry("ca" + store.size(), certificate);
        }
        if (store.size() == 0) {
            throw new CertificateException("it has no certificate");
        }
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(store);
        return sockets(trust.getTrustManagers());
    }

    private static SSLSocketFactory sockets(TrustManager... trust) throws GeneralSecurityException {
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust, null);
        return context.getSocketFactory();
    }

    private static final class AnyServer implements X509TrustManager {
        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type) {}

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type) {}

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return new X509Certificate[0];
        }
    }
}
