package dev.lockstep.cli.common;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.tls.TlsCredentials;
import java.nio.file.Path;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// The TLS options of pairs, hubs, agents and their control commands.
public final class PairTlsOptions {
    @Option(
            names = "--tls-certificates",
            paramLabel = "DIR",
            description = "Use TLS on all TCP addresses, with the certificates in this directory:"
                    + " ca-cert.pem, server-cert.pem, server-key.pem, client-cert.pem and"
                    + " client-key.pem. A control command does not need the server files."
                    + " Both ends must present a certificate signed by the CA.")
    private @Nullable Path certificates;

    @Option(
            names = "--tls-psk",
            paramLabel = "FILE",
            description =
                    "Use TLS on all TCP addresses, with the pre-shared keys in this file (lines of USERNAME:HEXKEY).")
    private @Nullable Path keys;

    @Option(
            names = "--tls-username",
            paramLabel = "NAME",
            description = "The user name whose key in --tls-psk is used to connect. Default: qemu.")
    private @Nullable String username;

    @Option(
            names = "--tls-hostname",
            paramLabel = "NAME",
            description = "The host name expected in the server's certificate. Default: the host in the address.")
    private @Nullable String hostname;

    /// Takes the options that the command line lacks from a server's configuration.
    public void fillFrom(ServerConfig file) {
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
            throw new UsageError("pass either --tls-certificates or --tls-psk, not both");
        }
        if (certificates == null && hostname != null) {
            throw new UsageError("--tls-hostname requires --tls-certificates");
        }
        if (keys == null && username != null) {
            throw new UsageError("--tls-username requires --tls-psk");
        }
        if (certificates != null) {
            return PairTls.certificates(certificates, hostname);
        }
        return keys == null
                ? PairTls.NONE
                : PairTls.preSharedKeys(keys, username == null ? TlsCredentials.PSK_USERNAME_DEFAULT : username);
    }
}
