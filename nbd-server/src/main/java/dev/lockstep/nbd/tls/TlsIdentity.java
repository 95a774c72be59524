package dev.lockstep.nbd.tls;

import java.security.Principal;
import javax.net.ssl.SSLEngine;
import javax.net.ssl.SSLPeerUnverifiedException;
import javax.security.auth.x500.X500Principal;

/// Determines the identity of a TLS peer.
public final class TlsIdentity {
    private TlsIdentity() {}

    /// Returns the identity that a completed handshake authenticated: the certificate's distinguished
    /// name or the key's user name. Empty if the peer was not authenticated.
    public static String of(SSLEngine engine) {
        try {
            Principal peer = engine.getSession().getPeerPrincipal();
            return peer instanceof X500Principal name ? DistinguishedName.format(name) : peer.getName();
        } catch (SSLPeerUnverifiedException _) {
            return "";
        }
    }
}
