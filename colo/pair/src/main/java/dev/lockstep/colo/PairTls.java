package dev.lockstep.colo;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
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
        @Nullable String hostname) {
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

    /// Rejects an unprotected address that other hosts can reach, unless `insecure` is set.
    public static void checkPrivate(String option, Address address, boolean insecure) {
        if (!insecure && !address.isLoopback()) {
            throw new IllegalArgumentException(
                    ("%s %s can be reached from other hosts, and neither encryption nor authentication protects "
                                    + "it. Use a loopback address, configure TLS, or pass --insecure")
                            .formatted(option, address));
        }
    }

    /// Whether TLS is configured.
    public boolean isOn() {
        return server != null;
    }

    /// Checks that the credential files can be loaded.
    ///
    /// @throws IOException with a message that names the faulty file
    public void check() throws IOException {
        if (server != null && client != null) {
            server.check();
            client.check();
        }
    }

    /// Returns the TLS settings for a listener, or null for no TLS.
    public @Nullable ServerTls server(Address address) {
        return server != null && address instanceof Address.Tcp ? ServerTls.required(server) : null;
    }

    /// Returns the options for an NBD server on an address.
    public ServerOptions serverOptions(Address address) {
        return ServerOptions.DEFAULT.withTls(server(address));
    }

    /// Returns the TLS settings for a connection to an address, or null for no TLS.
    public @Nullable ClientTls client(Address address) {
        return client != null && address instanceof Address.Tcp
                ? ClientTls.required(client).withHostname(hostname)
                : null;
    }

    /// Returns the TLS part of the URI of an export on an address, or null for no TLS.
    public @Nullable UriTls uri(Address address) {
        return server(address) == null ? null : UriTls.DEFAULT;
    }
}
