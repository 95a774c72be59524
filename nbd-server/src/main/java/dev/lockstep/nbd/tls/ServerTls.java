package dev.lockstep.nbd.tls;

/// A server's TLS settings. A server without them does not offer TLS.
///
/// @param credentials server credentials
/// @param required whether only STARTTLS is allowed unencrypted (FORCEDTLS in the NBD specification);
///     otherwise each export decides (SELECTIVETLS)
/// @param authorization selects the clients that are admitted
public record ServerTls(TlsCredentials credentials, boolean required, TlsAuthorization authorization) {
    /// Checks that the credentials are a server's.
    public ServerTls {
        if (credentials.endpoint() != TlsCredentials.Endpoint.SERVER) {
            throw new IllegalArgumentException(
                    "the %s are for a client; a server needs endpoint=server".formatted(credentials));
        }
    }

    /// Returns settings that require TLS of every client.
    public static ServerTls required(TlsCredentials credentials) {
        return new ServerTls(credentials, true, TlsAuthorization.ANYONE);
    }

    /// Returns settings that offer TLS, and require it only for exports that demand it.
    public static ServerTls allowed(TlsCredentials credentials) {
        return new ServerTls(credentials, false, TlsAuthorization.ANYONE);
    }

    /// Returns whether every client must present a certificate or a pre-shared key.
    public boolean authenticatesClients() {
        return required && (!(credentials instanceof X509Credentials x509) || x509.verifiesPeer());
    }

    /// Returns a copy with another authorization.
    public ServerTls withAuthorization(TlsAuthorization other) {
        return new ServerTls(credentials, required, other);
    }
}
