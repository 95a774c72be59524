package dev.lockstep.nbd.server;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.io.IOException;
import org.jspecify.annotations.Nullable;

/// The TLS configuration of a service that both accepts and makes connections. TLS applies to every TCP
/// connection. It does not apply to Unix sockets, which file permissions protect.
public interface MutualTls {
    /// Returns the credentials for incoming connections, or null for no TLS.
    @Nullable
    TlsCredentials server();

    /// Returns the credentials for outgoing connections. They are null exactly if [#server()] is null.
    @Nullable
    TlsCredentials client();

    /// Returns the name expected in the peer's certificate, or null for the host connected to.
    @Nullable
    String hostname();

    /// Rejects an unprotected address that other hosts can reach, unless `insecure` is set.
    static void checkPrivate(String option, Address address, boolean insecure) {
        if (!insecure && !address.isLoopback()) {
            throw new IllegalArgumentException(
                    ("%s %s can be reached from other hosts, and neither encryption nor authentication protects "
                                    + "it. Use a loopback address, configure TLS, or pass --insecure")
                            .formatted(option, address));
        }
    }

    /// Whether TLS is configured.
    default boolean isOn() {
        return server() != null;
    }

    /// Checks that the credential files can be loaded.
    ///
    /// @throws IOException with a message that names the faulty file
    default void check() throws IOException {
        TlsCredentials server = server();
        TlsCredentials client = client();
        if (server != null && client != null) {
            server.check();
            client.check();
        }
    }

    /// Returns the TLS settings for a listener, or null for no TLS.
    default @Nullable ServerTls server(Address address) {
        TlsCredentials server = server();
        return server != null && address instanceof Address.Tcp ? ServerTls.required(server) : null;
    }

    /// Returns the options for an NBD server on an address.
    default ServerOptions serverOptions(Address address) {
        return ServerOptions.DEFAULT.withTls(server(address));
    }

    /// Returns the TLS settings for a connection to an address, or null for no TLS.
    default @Nullable ClientTls client(Address address) {
        TlsCredentials client = client();
        return client != null && address instanceof Address.Tcp
                ? ClientTls.required(client).withHostname(hostname())
                : null;
    }

    /// Returns the TLS part of the URI of an export on an address, or null for no TLS.
    default @Nullable UriTls uri(Address address) {
        return server(address) == null ? null : UriTls.DEFAULT;
    }
}
