package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.ShellWords;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.setup.ManagedEtcd;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.stream.Stream;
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

    /// Parses the value of `--etcd-hosts`.
    static ManagedEtcd parseHosts(String text) {
        List<Address.Tcp> members = Stream.of(text.split(",", -1))
                .map(String::strip)
                .map(each -> HostAddress.parse("--etcd-hosts", each, ManagedEtcd.CLIENT_PORT))
                .toList();
        if (members.stream().map(Address.Tcp::host).distinct().count() != members.size()) {
            throw new UsageError("--etcd-hosts names a host twice");
        }
        return new ManagedEtcd(members);
    }

    /// Returns whether a host's configuration names a [ManagedEtcd].
    static boolean isManaged(ServerConfig file) {
        String certificates = file.get(CERTIFICATES);
        return certificates != null && Path.of(certificates).endsWith(EtcdMember.DIRECTORY);
    }

    /// Returns the shell command that starts a host's member without systemd.
    static String startCommand(Path directory) {
        return "(set -a; . %s; exec etcd) &".formatted(ShellWords.quoted(ManagedEtcd.settingsFile(directory)));
    }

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
