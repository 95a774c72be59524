package dev.lockstep.block.http;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.TextFile;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.security.cert.X509Certificate;
import java.util.Collection;
import java.util.List;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.StandardConstants;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;
import javax.net.ssl.X509TrustManager;
import org.jspecify.annotations.Nullable;

/// The certificate authorities that an HTTPS client accepts. They are loaded by the first connection that uses TLS.
public final class TrustedAuthorities {
    private static final String SYSTEM = "/etc/ssl/certs/ca-certificates.crt";
    private static final Integer DNS_NAME = 2;

    final boolean verifies;
    private final String file;
    private volatile @Nullable SSLSocketFactory sockets;

    /// Accepts the authorities in a PEM file, by default `SSL_CERT_FILE` or the system's; or else any server.
    public TrustedAuthorities(boolean verifies, @Nullable String file) {
        this.verifies = verifies;
        this.file = file != null ? file : System.getenv().getOrDefault("SSL_CERT_FILE", SYSTEM);
    }

    /// Starts TLS on a connection, and checks that the certificate is valid for `host`.
    SSLSocket secure(Socket plain, String host, int port) throws IOException {
        String name = host.replaceFirst("\\.$|%.*", "");
        SSLSocket socket = (SSLSocket) factory().createSocket(plain, name, port, true);
        SSLParameters parameters = socket.getSSLParameters();
        // The JDK neither sends nor matches a name with an underscore, as containers and older S3 buckets have.
        boolean hasUnderscore = name.contains("_");
        parameters.setEndpointIdentificationAlgorithm(verifies && !hasUnderscore ? "HTTPS" : null);
        if (!name.matches("[\\d.]+|.*:.*")) {
            byte[] encoded = name.getBytes(StandardCharsets.US_ASCII);
            parameters.setServerNames(List.of(new SNIServerName(StandardConstants.SNI_HOST_NAME, encoded) {}));
        }
        socket.setSSLParameters(parameters);
        socket.startHandshake();
        if (verifies && hasUnderscore) {
            requireName((X509Certificate) socket.getSession().getPeerCertificates()[0], name);
        }
        return socket;
    }

    private static void requireName(X509Certificate certificate, String name) throws SSLException {
        String wildcard = name.replaceFirst("^[^.]+(?=\\.[^.]+\\.)", "*");
        try {
            Collection<List<?>> names = certificate.getSubjectAlternativeNames();
            if (names == null
                    || names.stream()
                            .filter(entry -> DNS_NAME.equals(entry.getFirst()))
                            .map(entry -> (String) entry.get(1))
                            .noneMatch(it -> it.equalsIgnoreCase(name) || it.equalsIgnoreCase(wildcard))) {
                throw new CertificateException("it is for other names");
            }
        } catch (CertificateException e) {
            throw new SSLException(e);
        }
    }

    private SSLSocketFactory factory() throws BlockException {
        try {
            if (sockets == null) {
                sockets = !verifies
                        ? sockets(new AnyServer())
                        : file.equals(SYSTEM) && Files.notExists(Path.of(file))
                                ? SSLContext.getDefault().getSocketFactory()
                                : trusting(TextFile.read(Path.of(file)).text());
            }
            return sockets;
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
