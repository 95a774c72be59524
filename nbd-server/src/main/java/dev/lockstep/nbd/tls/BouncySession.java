package dev.lockstep.nbd.tls;

import java.security.Principal;
import java.security.cert.Certificate;
import javax.net.ssl.SSLPeerUnverifiedException;
import javax.net.ssl.SSLSession;
import javax.net.ssl.SSLSessionContext;
import org.jspecify.annotations.Nullable;

/// The session of a [BouncyEngine]. It cannot be resumed and stores no values.
final class BouncySession implements SSLSession {
    private volatile @Nullable Principal peer;
    private volatile boolean revoked;

    /// Makes the engine fail before it processes another record.
    void revoke() {
        revoked = true;
    }

    boolean isRevoked() {
        return revoked;
    }

    /// Records the peer's authenticated identity.
    void setPeer(Principal principal) {
        peer = principal;
    }

    @Override
    public Principal getPeerPrincipal() throws SSLPeerUnverifiedException {
        Principal known = peer;
        if (known == null) {
            throw new SSLPeerUnverifiedException("the handshake is not complete");
        }
        return known;
    }

    /// The user name of a pre-shared key.
    record User(String name) implements Principal {
        @Override
        public String getName() {
            return name;
        }
    }

    @Override
    public int getPacketBufferSize() {
        return TlsRecord.BYTES_MAX;
    }

    @Override
    public int getApplicationBufferSize() {
        return TlsRecord.PLAINTEXT_BYTES_MAX;
    }

    @Override
    public Certificate[] getPeerCertificates() throws SSLPeerUnverifiedException {
        throw new SSLPeerUnverifiedException("only the name of the peer is kept");
    }

    @Override
    public Certificate @Nullable [] getLocalCertificates() {
        return null;
    }

    @Override
    public @Nullable Principal getLocalPrincipal() {
        return null;
    }

    @Override
    public byte[] getId() {
        return new byte[0];
    }

    @Override
    public @Nullable SSLSessionContext getSessionContext() {
        return null;
    }

    @Override
    public long getCreationTime() {
        return 0;
    }

    @Override
    public long getLastAccessedTime() {
        return 0;
    }

    @Override
    public void invalidate() {}

    @Override
    public boolean isValid() {
        return false;
    }

    @Override
    public void putValue(String name, Object value) {}

    @Override
    public @Nullable Object getValue(String name) {
        return null;
    }

    @Override
    public void removeValue(String name) {}

    @Override
    public String[] getValueNames() {
        return new String[0];
    }

    @Override
    public String getCipherSuite() {
        return "";
    }

    @Override
    public String getProtocol() {
        return "TLS";
    }

    @Override
    public @Nullable String getPeerHost() {
        return null;
    }

    @Override
    public int getPeerPort() {
        return -1;
    }
}
