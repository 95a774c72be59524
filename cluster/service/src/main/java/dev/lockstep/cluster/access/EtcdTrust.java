package dev.lockstep.cluster.access;

import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.net.Socket;
import java.security.GeneralSecurityException;
import java.security.Principal;
import java.security.PrivateKey;
import java.security.cert.CertificateException;
import java.security.cert.X509Certificate;
import java.util.List;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import javax.net.ssl.KeyManager;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManager;
import javax.net.ssl.X509KeyManager;
import javax.net.ssl.X509TrustManager;
import org.jspecify.annotations.Nullable;

/// Finds out which authorities a running member of etcd trusts. The member lists them when it requests a client's
/// certificate, so this needs no key. It sends no certificate and no data.
final class EtcdTrust {
    private static final int TIMEOUT_MILLIS = 3000;
    private static final Pattern FINGERPRINT = Pattern.compile(".*OU=cluster (\\p{XDigit}+).*");

    private EtcdTrust() {}

    /// Returns the fingerprints of the keys whose authorities a member trusts; none if it does not respond, as before
    /// it has joined a majority.
    static Set<String> of(Address member) {
        Listener listener = new Listener();
        try (Socket plain = new Socket()) {
            SSLContext context = SSLContext.getInstance("TLS");
            context.init(new KeyManager[] {listener}, new TrustManager[] {listener}, null);
            plain.connect(member.socketAddress(), TIMEOUT_MILLIS);
            plain.setSoTimeout(TIMEOUT_MILLIS);
            String host = plain.getInetAddress().getHostAddress();
            try (SSLSocket tls =
                    (SSLSocket) context.getSocketFactory().createSocket(plain, host, plain.getPort(), true)) {
                tls.startHandshake();
            }
        } catch (IOException _) {
            // A member that responds also ends the handshake, for lack of a certificate.
        } catch (GeneralSecurityException e) {
            throw new IllegalStateException("every JDK has TLS", e);
        }
        return listener.authorities.stream()
                .map(name -> FINGERPRINT.matcher(name).replaceFirst("$1"))
                .collect(Collectors.toSet());
    }

    /// Records the authorities. It accepts any server, because the member is on this host and receives nothing.
    private static final class Listener implements X509KeyManager, X509TrustManager {
        private List<String> authorities = List.of();

        @Override
        public @Nullable String chooseClientAlias(String[] types, Principal @Nullable [] issuers, Socket socket) {
            if (issuers != null) {
                authorities = Stream.of(issuers).map(Principal::getName).toList();
            }
            return null;
        }

        @Override
        public void checkServerTrusted(X509Certificate[] chain, String type) {}

        @Override
        public void checkClientTrusted(X509Certificate[] chain, String type) throws CertificateException {
            throw new CertificateException("this is not a server");
        }

        @Override
        public X509Certificate[] getAcceptedIssuers() {
            return new X509Certificate[0];
        }

        @Override
        public String @Nullable [] getClientAliases(String type, Principal[] issuers) {
            return null;
        }

        @Override
        public String @Nullable [] getServerAliases(String type, Principal[] issuers) {
            return null;
        }

        @Override
        public @Nullable String chooseServerAlias(String type, Principal[] issuers, Socket socket) {
            return null;
        }

        @Override
        public X509Certificate @Nullable [] getCertificateChain(String alias) {
            return null;
        }

        @Override
        public @Nullable PrivateKey getPrivateKey(String alias) {
            return null;
        }
    }
}
