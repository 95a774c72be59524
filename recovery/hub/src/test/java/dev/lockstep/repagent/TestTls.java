package dev.lockstep.repagent;

import dev.lockstep.nbd.server.MutualTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;

/// The TLS configuration of a hub in a test.
public record TestTls(
        @Nullable TlsCredentials server,
        @Nullable TlsCredentials client,
        @Nullable String hostname) implements MutualTls {
    public static final TestTls NONE = new TestTls(null, null, null);

    public static TestTls preSharedKeys(Path file, String username) {
        return new TestTls(
                TlsCredentials.pskFile(file, Endpoint.SERVER, username),
                TlsCredentials.pskFile(file, Endpoint.CLIENT, username),
                null);
    }
}
