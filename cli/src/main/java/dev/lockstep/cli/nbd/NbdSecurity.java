package dev.lockstep.cli.nbd;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.nbd.tls.ServerTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The TLS options of `lockstep nbd`.
final class NbdSecurity {
    @Option(
            names = "--object",
            paramLabel = "TYPE,id=ID,...",
            description = "Define an object for other options to refer to: tls-creds-x509 (dir, endpoint=server|client,"
                    + " verify-peer), tls-creds-psk (dir, endpoint, username), authz-simple (identity), authz-list "
                    + "(policy, rules.0.match, ...), authz-list-file (filename, refresh) or secret.")
    private List<String> definitions = new ArrayList<>();

    @Option(names = "--tls-creds", paramLabel = "ID", description = "Require TLS, using the credentials object ID.")
    private @Nullable String credentialsId;

    @Option(
            names = "--tls-authz",
            paramLabel = "ID",
            description = "Accept only clients that the authorization object ID allows.")
    private @Nullable String authorizationId;

    @Option(
            names = "--tls-hostname",
            paramLabel = "NAME",
            description = "With -L: the host name to expect in the server's certificate.")
    private @Nullable String hostname;

    /// Rejects invalid combinations of options.
    ///
    /// @param listing whether `-L` was given
    void check(boolean listing) {
        if (credentialsId == null && authorizationId != null) {
            throw new UsageError("--tls-authz needs --tls-creds as well");
        }
        if (credentialsId == null && hostname != null) {
            throw new UsageError("--tls-hostname needs --tls-creds as well");
        }
        if (listing && authorizationId != null) {
            throw new UsageError("--tls-authz applies to a server: omit it with -L");
        }
        if (!listing && hostname != null) {
            throw new UsageError("--tls-hostname applies to a client: it needs -L");
        }
    }

    /// Returns the objects that `--object` defines.
    UserObjects objects() {
        return checked(() -> UserObjects.parse(definitions));
    }

    /// Reads the credentials and returns the server's TLS settings, or null without TLS.
    @Nullable
    ServerTls server(UserObjects objects) throws IOException {
        String id = credentialsId;
        if (id == null) {
            return null;
        }
        TlsCredentials credentials = checked(() -> objects.credentials(id));
        ServerTls tls = checked(() -> ServerTls.required(credentials));
        credentials.check();
        String authorization = authorizationId;
        return authorization == null ? tls : tls.withAuthorization(checked(() -> objects.authorization(authorization)));
    }

    /// Reads the credentials and returns the client's TLS settings, or null without TLS.
    @Nullable
    ClientTls client() throws IOException {
        UserObjects objects = objects();
        String id = credentialsId;
        if (id == null) {
            return null;
        }
        TlsCredentials credentials = checked(() -> objects.credentials(id));
        ClientTls tls = checked(() -> ClientTls.required(credentials));
        credentials.check();
        return tls.withHostname(hostname);
    }

    private static <T> T checked(Supplier<T> making) {
        try {
            return making.get();
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }
}
