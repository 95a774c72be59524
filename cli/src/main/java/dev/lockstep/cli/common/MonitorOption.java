package dev.lockstep.cli.common;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.time.Duration;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// The monitor that a command talks to.
public final class MonitorOption {
    public static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(30);

    /// The side has deadlines of its own (`--io-timeout`), and who asked can interrupt: a day is as
    /// good as forever.
    public static final Duration ANSWER_TIMEOUT = Duration.ofDays(1);

    @Option(
            names = "--monitor",
            required = true,
            paramLabel = "ADDRESS",
            description = "The monitor of the side: unix:PATH or HOST:PORT.")
    @SuppressWarnings("NullAway.Init")
    private Address address;

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    /// Runs one command there.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        try (QmpClient client = connect()) {
            return client.execute(command, arguments, ANSWER_TIMEOUT);
        }
    }

    /// Connects, for more than one command.
    public QmpClient connect() throws IOException, InterruptedException {
        return QmpClient.connect(address, CONNECT_TIMEOUT, tls.tls().client(address), new QmpClient.Listener() {});
    }
}
