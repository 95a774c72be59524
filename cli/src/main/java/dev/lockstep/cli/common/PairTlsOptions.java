package dev.lockstep.cli.common;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The credentials of a pair, the same for its sides and for the commands that ask them.
public final class PairTlsOptions {
    @Option(
            names = "--tls-certificates",
            paramLabel = "DIR",
            description = "Speak TLS on every TCP address, with the certificates in this folder:"
                    + " ca-cert.pem, server-cert.pem, server-key.pem, client-cert.pem and"
                    + " client-key.pem, where a command that only asks needs no server's."
                    + " Both ends must show one that the authority has signed.")
    private @Nullable Path certificates;

    @Option(
            names = "--tls-psk",
            paramLabel = "FILE",
            description =
                    "Speak TLS on every TCP address, with the pre-shared keys in this file of lines USERNAME:HEXKEY.")
    private @Nullable Path keys;

    @Option(
            names = "--tls-username",
            paramLabel = "NAME",
            description = "Whose key of --tls-psk to show. Default: qemu.")
    private @Nullable String username;

    @Option(
            names = "--tls-hostname",
            paramLabel = "NAME",
            description =
                    "What the certificate of the other side is made out to. Default: the host that is connected to.")
    private @Nullable String hostname;

    /// Takes the options that the command line lacks from a server's configuration.
    void fillFrom(ServerConfig file) {
        if (certificates == null && keys == null) {
            String directory = file.get("--tls-certificates");
            String keyFile = file.get("--tls-psk");
            certificates = directory == null ? null : Path.of(directory);
            keys = keyFile == null ? null : Path.of(keyFile);
        }
        if (keys != null && username == null) {
            username = file.get("--tls-username");
        }
        if (certificates != null && hostname == null) {
            hostname = file.get("--tls-hostname");
        }
    }

    public PairTls tls() {
        if (certificates != null && keys != null) {
            throw new UsageError("give one of --tls-certificates and --tls-psk");
        }
        if (certificates == null && hostname != null) {
            throw new UsageError("--tls-hostname goes with --tls-certificates");
        }
        if (keys == null && username != null) {
            throw new UsageError("--tls-username goes with --tls-psk");
        }
        if (certificates != null) {
            return PairTls.certificates(certificates, hostname);
        }
        return keys == null
                ? PairTls.NONE
                : PairTls.preSharedKeys(keys, username == null ? TlsCredentials.PSK_USERNAME_DEFAULT : username);
    }
}
