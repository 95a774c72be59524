package dev.lockstep.nbd.tls;

import dev.lockstep.nbd.UriTls;
import java.io.IOException;
import java.nio.file.Path;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLEngine;
import org.jspecify.annotations.Nullable;

/// The certificates or keys with which one end of a connection authenticates itself and verifies its
/// peer. The files are read at first use or by [#check], and again at the next handshake after they
/// change. If that fails, an error is logged and the previous contents stay in use.
///
/// Thread-safe. Methods that throw `IOException` may block on file I/O.
public sealed interface TlsCredentials permits X509Credentials, PskCredentials, PskSessions.Credentials {
    /// The user name of a client that specifies none.
    String PSK_USERNAME_DEFAULT = "qemu";

    /// The end of the connection that credentials are for.
    enum Endpoint {
        /// The end that accepts connections.
        SERVER,
        /// The end that connects.
        CLIENT
    }

    /// Returns X.509 credentials from a directory in the layout of QEMU's `tls-creds-x509` and nbdkit:
    /// `ca-cert.pem`, optionally `ca-crl.pem`, and `server-cert.pem` with `server-key.pem`, or
    /// optionally `client-cert.pem` with `client-key.pem`.
    ///
    /// @param verifyPeer whether the peer must present a certificate signed by the CA
    static TlsCredentials x509(Path dir, Endpoint endpoint, boolean verifyPeer) {
        return x509(dir, endpoint, verifyPeer, null, true);
    }

    /// Returns X.509 credentials whose private key may be encrypted with PKCS#8.
    ///
    /// @param password of the key, or null if it is not encrypted
    /// @param sanityCheck whether [#check] rejects a local certificate that has expired or is not
    ///     signed by an authority in `ca-cert.pem`
    static TlsCredentials x509(
            Path dir, Endpoint endpoint, boolean verifyPeer, char @Nullable [] password, boolean sanityCheck) {
        return new X509Credentials(dir, endpoint, verifyPeer, password, sanityCheck);
    }

    /// Returns a client context for other protocols, from the current contents of a directory in the
    /// layout of [#x509].
    static SSLContext context(Path dir) throws IOException {
        return new X509Credentials(dir, Endpoint.CLIENT, true, null, false).context(dir);
    }

    /// Returns client credentials without a certificate, which trust the JVM's certificate authorities.
    ///
    /// @param verifyPeer whether the server's certificate must be signed by one of them
    static TlsCredentials anonymous(boolean verifyPeer) {
        return new X509Credentials(null, Endpoint.CLIENT, verifyPeer, null, false);
    }

    /// Returns pre-shared keys from the file `keys.psk` in a directory, as in QEMU's `tls-creds-psk`.
    ///
    /// @param username selects a client's key; a server accepts all keys
    static TlsCredentials psk(Path dir, Endpoint endpoint, String username) {
        return pskFile(dir.resolve("keys.psk"), endpoint, username);
    }

    /// Returns pre-shared keys from a file with lines of the form `USERNAME:HEXKEY`.
    ///
    /// @param username selects a client's key; a server accepts all keys
    static TlsCredentials pskFile(Path file, Endpoint endpoint, String username) {
        return new PskCredentials(file, endpoint, username);
    }

    /// Returns one pre-shared key for the default user name, such as a key generated for one connection.
    static TlsCredentials pskKey(byte[] key, Endpoint endpoint) {
        return pskKey(key, endpoint, PSK_USERNAME_DEFAULT);
    }

    /// Returns one pre-shared key for a user name.
    static TlsCredentials pskKey(byte[] key, Endpoint endpoint, String username) {
        return new PskCredentials(key, endpoint, username);
    }

    /// Returns the end that these credentials are for.
    Endpoint endpoint();

    /// Reads the files, so that errors are found before the first handshake.
    ///
    /// @throws IOException with a message that names the file
    void check() throws IOException;

    /// Creates an engine for one connection, in the mode of [#endpoint].
    ///
    /// @param host the name that the server's certificate must match, or null for any. Used only by an
    ///     X.509 client that verifies its peer
    /// @throws IOException if the files have never been read successfully
    SSLEngine newEngine(@Nullable String host) throws IOException;

    /// Returns the URI parameters with which a client on this host uses the same files.
    ///
    /// @param hostname the name expected in the server's certificate; null for the URI's host
    UriTls toUri(@Nullable String hostname);
}
