package dev.lockstep.cli.hub;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// Where a hub is driven. One that was started without saying so is found without saying so.
final class HubMonitorOption {
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(30);

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "The hub's QMP monitor: unix:PATH or HOST:PORT. Default: lockstep-hub.sock in"
                    + " $XDG_RUNTIME_DIR, or else in /run.")
    private @Nullable Address address;

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    Address address() {
        String folder = Objects.requireNonNullElse(System.getenv("XDG_RUNTIME_DIR"), "/run");
        return address == null ? new Address.Unix(Path.of(folder, "lockstep-hub.sock")) : address;
    }

    PairTls tls() {
        return tls.tls();
    }

    /// Runs one command there.
    JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        Address hub = address();
        try (QmpClient client =
                QmpClient.connect(hub, CONNECT_TIMEOUT, tls().client(hub), new QmpClient.Listener() {})) {
            return client.execute(command, arguments, MonitorOption.ANSWER_TIMEOUT);
        }
    }
}
