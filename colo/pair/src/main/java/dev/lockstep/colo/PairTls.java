package dev.lockstep.colo;

import dev.lockstep.nbd.server.MutualTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The TLS configuration of a pair's node, a hub, an agent or a control command. TLS applies to every TCP
/// connection. It does not apply to Unix sockets, which file permissions protect. Both ends authenticate, with
/// certificates from the same authority or with a pre-shared key.
///
/// @param server the credentials for incoming connections; null for no TLS
/// @param client the credentials for outgoing connections; null exactly if `server` is null
/// @param hostname the name expected in the peer's certificate; null for the host connected to
public record PairTls(
        @Nullable TlsCredentials server,
        @Nullable TlsCredentials client,
        @Nullable String hostname) implements MutualTls {
    /// No TLS.
    public static final PairTls NONE = new PairTls(null, null, null);

    /// Uses the certificates in a directory: `ca-cert.pem`, `server-cert.pem`, `server-key.pem`, `client-cert.pem`
    /// and `client-key.pem`.
    public static PairTls certificates(Path dir, @Nullable String hostname) {
        return new PairTls(
                TlsCredentials.x509(dir, Endpoint.SERVER, true),
                TlsCredentials.x509(dir, Endpoint.CLIENT, true),
                hostname);
    }

    /// Uses a file of pre-shared keys, with lines of the form `USERNAME:HEXKEY`.
    ///
    /// @param username the key to use for outgoing connections
    public static PairTls preSharedKeys(Path file, String username) {
        return new PairTls(
                TlsCredentials.pskFile(file, Endpoint.SERVER, username),
                TlsCredentials.pskFile(file, Endpoint.CLIENT, username),
                null);
    }
}
