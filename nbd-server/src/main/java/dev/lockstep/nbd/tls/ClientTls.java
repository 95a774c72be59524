package dev.lockstep.nbd.tls;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.nio.file.Path;
import javax.net.ssl.SSLEngine;
import org.jspecify.annotations.Nullable;

/// A client's TLS settings. A client without them does not use TLS.
///
/// @param credentials client credentials
/// @param required whether to fail if the server does not offer TLS. Otherwise the connection continues
///     unencrypted, which an attacker on the network can force
/// @param hostname the name that the server's certificate must match; null means the host connected to,
///     or any name on a Unix socket
public record ClientTls(
        TlsCredentials credentials,
        boolean required,
        @Nullable String hostname) {
    /// Checks that the credentials are a client's.
    public ClientTls {
        if (credentials.endpoint() != Endpoint.CLIENT) {
            throw new IllegalArgumentException(
                    "the %s are for a server; a client needs endpoint=client".formatted(credentials));
        }
    }

    /// Returns settings that require TLS.
    public static ClientTls required(TlsCredentials credentials) {
        return new ClientTls(credentials, true, null);
    }

    /// Returns the settings that a URI specifies.
    public static ClientTls of(UriTls uri) {
        Path pskFile = uri.pskFile();
        Path certificates = uri.certificates();
        String username = uri.username() == null ? System.getProperty("user.name") : uri.username();
        TlsCredentials credentials = pskFile != null
                ? TlsCredentials.pskFile(pskFile, Endpoint.CLIENT, username)
                : certificates != null
                        ? TlsCredentials.x509(certificates, Endpoint.CLIENT, uri.verifyPeer())
                        : TlsCredentials.anonymous(uri.verifyPeer());
        return new ClientTls(credentials, true, uri.hostname());
    }

    /// Creates an engine for one connection.
    ///
    /// @param address the server's address
    /// @throws IOException if the credentials have never been read successfully
    public SSLEngine newEngine(Address address) throws IOException {
        String host = address instanceof Address.Tcp(String name, var _) ? name : null;
        return credentials.newEngine(hostname == null ? host : hostname);
    }

    /// Returns a copy that expects another name in the server's certificate.
    public ClientTls withHostname(@Nullable String name) {
        return new ClientTls(credentials, required, name);
    }
}
