package dev.lockstep.cli.ctl;

import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The monitor that a person works with, whoever has it: named once in the environment, or each
/// time.
final class AnyMonitor {
    private static final String VARIABLE = "LOCKSTEP_MONITOR";
    private static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(5);

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "The monitor: unix:PATH or HOST:PORT. Default: what the environment variable "
                    + VARIABLE
                    + " says.")
    private @Nullable Address monitor;

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    QmpClient connect(QmpClient.Listener listener) throws IOException, InterruptedException {
        Address address = address();
        return QmpClient.connect(address, CONNECT_TIMEOUT, tls.tls().client(address), listener);
    }

    Address address() {
        String variable = System.getenv(VARIABLE);
        if (monitor != null) {
            return monitor;
        }
        if (variable == null) {
            throw new UsageError("say which monitor: --monitor unix:PATH, or the variable " + VARIABLE);
        }
        try {
            return Address.parse(variable);
        } catch (IllegalArgumentException e) {
            throw new UsageError("%s: %s".formatted(VARIABLE, e.getMessage()));
        }
    }
}
