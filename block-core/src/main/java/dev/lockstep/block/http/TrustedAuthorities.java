package dev.lockstep.block.http;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.TextFile;
import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.net.IDN;
import java.net.Socket;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.util.List;
import javax.net.ssl.SNIServerName;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLHandshakeException;
import javax.net.ssl.SSLParameters;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.SSLSocketFactory;
import javax.net.ssl.StandardConstants;
import org.apache.hc.client5.http.ssl.DefaultHostnameVerifier;
import org.apache.hc.client5.http.ssl.TrustAllStrategy;
import org.apache.hc.core5.ssl.SSLContexts;
import org.apache.hc.core5.ssl.TrustStrategy;
import org.jspecify.annotations.Nullable;

/// The certificate authorities that an HTTPS client accepts. They are loaded by the first connection that uses TLS.
public final class TrustedAuthorities {
    private static final String SYSTEM = "/etc/ssl/certs/ca-certificates.crt";

    final boolean verifies;

    /// Null stands for the authorities of the Java runtime.
    private final @Nullable String file;

    private volatile @Nullable SSLSocketFactory sockets;

    /// Accepts the authorities in a PEM file, by default `SSL_CERT_FILE` or the system's; or else any server.
    public TrustedAuthorities(boolean verifies, @Nullable String file) {
        this.verifies = verifies;
        this.file = file != null ? file : System.getenv().getOrDefault("SSL_CERT_FILE", SYSTEM);
    }

    /// Accepts the authorities in a PEM text, which is parsed at once, or with null those of the Java runtime.
    public TrustedAuthorities(@Nullable String pem) throws IOException, GeneralSecurityException {
        verifies = true;
        file = null;
        sockets = pem == null ? null : trusting(pem);
    }

    /// Starts TLS on a connection, and checks that the certificate is valid for `host`.
    SSLSocket secure(Socket plain, String host, int port) throws IOException {
        String name = IDN.toASCII(host.replaceAll("[\\[\\]]|\\.$|%.*", ""));
        SSLSocket socket = (SSLSocket) factory().createSocket(plain, name, port, true);
        // The JDK neither sends nor matches a name with an underscore, as containers and older S3 buckets have.
        if (!name.matches("[\\d.]+|.*:.*")) {
            SSLParameters parameters = socket.getSSLParameters();
            byte[] encoded = name.getBytes(StandardCharsets.US_ASCII);
            parameters.setServerNames(List.of(new SNIServerName(StandardConstants.SNI_HOST_NAME, encoded) {}));
            socket.setSSLParameters(parameters);
        }
        socket.startHandshake();
        if (verifies && !new DefaultHostnameVerifier().verify(name, socket.getSession())) {
            throw new SSLHandshakeException("it is for other names", new CertificateException("it is for other names"));
        }
        return socket;
    }

    private SSLSocketFactory factory() throws BlockException {
        try {
            if (sockets == null) {
                sockets = load();
            }
            return sockets;
        } catch (IOException | GeneralSecurityException e) {
            throw new BlockException(
                    BlockException.Kind.INVALID,
                    "cannot use the CA file %s: %s. Set cainfo or SSL_CERT_FILE to a PEM file"
                            .formatted(file, e instanceof IOException io ? FileErrors.reason(io) : e.getMessage()));
        }
    }

    private SSLSocketFactory load() throws IOException, GeneralSecurityException {
        if (!verifies) {
            return sockets(emptyStore(), TrustAllStrategy.INSTANCE);
        }
        return file == null || (file.equals(SYSTEM) && Files.notExists(Path.of(file)))
                ? SSLContext.getDefault().getSocketFactory()
                : trusting(TextFile.read(Path.of(file)).text());
    }

    /// Returns sockets that accept only the authorities in a PEM text.
    private static SSLSocketFactory trusting(String pem) throws IOException, GeneralSecurityException {
        KeyStore store = emptyStore();
        for (Certificate certificate : CertificateFactory.getInstance("X.509")
                .generateCertificates(new ByteArrayInputStream(pem.getBytes(StandardCharsets.UTF_8)))) {
            store.setCertificateEntry("ca" + store.size(), certificate);
        }
        if (store.size() == 0) {
            throw new CertificateException("it has no certificate");
        }
        return sockets(store, null);
    }

    private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
        store.load(null, null);
        return store;
    }

    private static SSLSocketFactory sockets(KeyStore store, @Nullable TrustStrategy exceptions)
            throws GeneralSecurityException {
        return SSLContexts.custom().loadTrustMaterial(store, exceptions).build().getSocketFactory();
    }
}
