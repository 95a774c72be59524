package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Option;

/// How a host connects to etcd.
final class EtcdOptions {
    static final String URL = "--etcd";
    static final String PASSWORD = "--etcd-password";
    static final String CERTIFICATES = "--etcd-certificates";

    @Option(
            names = URL,
            paramLabel = "etcd://[USER@]HOST:PORT,...",
            description = "The client addresses of an etcd cluster. It can hold one Lockstep cluster.")
    private @Nullable String url;

    @Option(names = PASSWORD, paramLabel = "FILE", description = "A file with the password of etcd's USER.")
    private @Nullable Path password;

    @Option(
            names = CERTIFICATES,
            paramLabel = "DIR",
            description =
                    "Use TLS with etcd. DIR contains ca-cert.pem and, if etcd requires a client certificate, client-cert.pem and client-key.pem.")
    private @Nullable Path certificates;

    /// Returns the given options with their values. Paths are absolute.
    Map<String, String> given() {
        Map<String, String> options = new LinkedHashMap<>();
        Optional.ofNullable(url).ifPresent(value -> options.put(URL, value));
        Optional.ofNullable(password)
                .ifPresent(file -> options.put(PASSWORD, file.toAbsolutePath().toString()));
        Optional.ofNullable(certificates)
                .ifPresent(
                        file -> options.put(CERTIFICATES, file.toAbsolutePath().toString()));
        return options;
    }

    ArbiterOptions arbiter() {
        if (url == null) {
            throw new UsageError("--etcd is required");
        }
        try {
            return ArbiterOptions.parse(url, password, certificates, null);
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()).replace("--arbiter", URL));
        }
    }
}
