package dev.lockstep.cli.common;

import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.ClientTls;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.net.ConnectException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The options with which a control command finds a server's monitor.
///
/// The address comes from the first of `--monitor`, the server's configuration file, the variable
/// `LOCKSTEP_MONITOR` and the command's default.
public abstract class MonitorClientOptions {
    public static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(30);

    /// Effectively unlimited: the server has its own timeouts, and the user can interrupt.
    public static final Duration ANSWER_TIMEOUT = Duration.ofDays(1);

    static final String VARIABLE = "LOCKSTEP_MONITOR";

    private static final Duration START_TIMEOUT = Duration.ofMinutes(1);
    private static final Duration START_POLL_INTERVAL = Duration.ofMillis(100);

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "The server's monitor: unix:PATH or HOST:PORT. Default: the one in the configuration"
                    + " file, or else the environment variable " + VARIABLE + ".")
    private @Nullable Address address;

    @Option(
            names = OptionFile.OPTION,
            paramLabel = "FILE",
            description = "Take the monitor address and the TLS options from the server's configuration file.")
    private @Nullable ServerConfig config;

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    protected MonitorClientOptions() {}

    /// Returns the address to use if neither the options nor the environment give one.
    ///
    /// @param file the server's configuration, which has no `monitor`; null if none was named
    /// @throws UsageError if the command has no default
    protected abstract Address defaultAddress(@Nullable ServerConfig file);

    /// Returns the server's configuration, or null if none was named.
    protected @Nullable ServerConfig config() throws IOException {
        return config;
    }

    final void setConfig(ServerConfig file) {
        config = file;
    }

    /// Returns whether the options or the environment name a server.
    public boolean isGiven() {
        return address != null || config != null || variable() != null;
    }

    /// Returns the monitor's address.
    public Address address() throws IOException {
        if (address != null) {
            return address;
        }
        ServerConfig file = config();
        if (file != null) {
            Address configured = file.monitor();
            return configured == null ? defaultAddress(file) : configured;
        }
        String variable = variable();
        try {
            return variable == null ? defaultAddress(null) : Address.parse(variable);
        } catch (IllegalArgumentException e) {
            throw new UsageError("%s: %s".formatted(VARIABLE, e.getMessage()));
        }
    }

    private static @Nullable String variable() {
        String value = System.getenv(VARIABLE);
        return value == null || value.isEmpty() ? null : value;
    }

    /// Connects, runs one command and returns its result.
    public JsonNode execute(String command, ObjectNode arguments) throws IOException, InterruptedException {
        try (QmpClient client = connect()) {
            return client.execute(command, arguments, ANSWER_TIMEOUT);
        }
    }

    /// Connects to a server that may still be starting: retries for a minute while nothing listens at its address.
    ///
    /// @param command the prefix of the line on standard error that announces the wait
    public QmpClient awaitServer(String command) throws IOException, InterruptedException {
        long begin = System.nanoTime();
        for (boolean first = true; ; first = false) {
            // Tested before connecting, because the socket may appear right after the attempt.
            boolean isMissing = address() instanceof Address.Unix(Path socket) && Files.notExists(socket);
            try {
                return connect();
            } catch (IOException e) {
                boolean isDown = isMissing || e.getCause() instanceof ConnectException;
                if (!isDown || System.nanoTime() - begin > START_TIMEOUT.toNanos()) {
                    throw e;
                }
                if (first) {
                    System.err.printf("%s: waiting for the server to start: %s%n", command, e.getMessage());
                }
            }
            Thread.sleep(START_POLL_INTERVAL);
        }
    }

    /// Connects and ignores events.
    public QmpClient connect() throws IOException, InterruptedException {
        return connect(CONNECT_TIMEOUT, new QmpClient.Listener() {});
    }

    /// Connects and passes events to a listener.
    public QmpClient connect(Duration timeout, QmpClient.Listener listener) throws IOException, InterruptedException {
        return connect(address(), timeout, listener);
    }

    /// Connects to any monitor with the same TLS options, such as that of the server's peer.
    public QmpClient connect(Address monitor, Duration timeout, QmpClient.Listener listener)
            throws IOException, InterruptedException {
        QmpClient client = QmpClient.connect(monitor, timeout, tls(monitor), volume(), listener);
        if (volume() != null && !client.isHost()) {
            client.close();
            throw new IOException(
                    "cannot select the volume '%s': %s is not the monitor of a cluster host; omit --volume"
                            .formatted(volume(), monitor));
        }
        return client;
    }

    /// Returns the volume to select on the monitor of a host; null for the monitor itself.
    protected @Nullable String volume() {
        return null;
    }

    /// Returns the TLS settings for a connection to a monitor, or null if it is not encrypted.
    public @Nullable ClientTls tls(Address monitor) throws IOException {
        ServerConfig file = config();
        if (file != null) {
            tls.fillFrom(file);
        }
        return tls.tls().client(monitor);
    }
}
