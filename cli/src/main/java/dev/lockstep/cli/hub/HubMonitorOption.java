package dev.lockstep.cli.hub;

import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// Where the monitor of `hub serve` listens.
final class HubMonitorOption {
    /// The file name of the default socket.
    static final String SOCKET = "lockstep-hub.sock";

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "The hub's QMP monitor: unix:PATH or HOST:PORT. Default: " + SOCKET + " in"
                    + " $XDG_RUNTIME_DIR, or else in systemd's $RUNTIME_DIRECTORY, or else in /run.")
    private @Nullable Address address;

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    /// Returns the default sockets in order of preference. A hub uses the first.
    static List<Path> defaultSockets(Map<String, String> environment) {
        return Stream.of(
                        environment.getOrDefault("XDG_RUNTIME_DIR", ""),
                        // systemd separates several directories with colons.
                        environment.getOrDefault("RUNTIME_DIRECTORY", "").replaceFirst(":.*", ""),
                        "/run")
                .filter(directory -> !directory.isEmpty())
                .map(directory -> Path.of(directory, SOCKET))
                .toList();
    }

    Address address() {
        return address == null
                ? new Address.Unix(defaultSockets(System.getenv()).getFirst())
                : address;
    }

    PairTls tls() {
        return tls.tls();
    }
}
