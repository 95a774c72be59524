package dev.lockstep.cli.common;

import dev.lockstep.cluster.ClusterClient;
import dev.lockstep.cluster.call.Connection;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.util.List;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.PositionalParamSpec;
import picocli.CommandLine.Option;
import tools.jackson.databind.JsonNode;

/// The monitor that a control command connects to, which may be chosen by the name of a pair.
public final class MonitorOption extends MonitorClientOptions {
    /// The option that names a pair.
    public static final String PAIR = "--pair";

    private static final Pattern PAIR_NAME = Pattern.compile("[A-Za-z][\\w.-]*");

    @Option(
            names = PAIR,
            paramLabel = "NAME",
            description = "Use the configuration of this pair or quorum in /etc/lockstep, or in $LOCKSTEP_CONFIG_DIR."
                    + " 'lockstep colo', 'lockstep vm' and 'lockstep top' also accept NAME as an argument.")
    private @Nullable String pair;

    @Option(
            names = "--volume",
            paramLabel = "NAME",
            description = "Address this volume of a cluster. The default monitor is that of this host's service.")
    private @Nullable String volume;

    /// Returns the options for the server that a configuration file describes.
    public static MonitorOption of(ServerConfig file) {
        MonitorOption monitor = new MonitorOption();
        monitor.setConfig(file);
        return monitor;
    }

    /// Rewrites `colo status vm1` to `colo status --pair=vm1`. If a command has textual operands
    /// of its own, the name is one operand more than it takes.
    public static String[] expandPairName(CommandLine program, String... arguments) {
        ScannedArguments scanned = ScannedArguments.of(program, arguments);
        CommandSpec command = scanned.command().getCommandSpec();
        if (command.findOption(PAIR) == null
                || scanned.operands().isEmpty()
                || !mayBeginWithPair(
                        command.positionalParameters(), scanned.operands().size())) {
            return arguments;
        }
        int at = scanned.operands().getFirst();
        String[] expanded = arguments.clone();
        if (PAIR_NAME.matcher(arguments[at]).matches()) {
            expanded[at] = PAIR + "=" + arguments[at];
        }
        return expanded;
    }

    private static boolean mayBeginWithPair(List<PositionalParamSpec> taken, int given) {
        return taken.stream().allMatch(operand -> operand.type() == Converters.Bytes.class)
                || (given == taken.size() + 1 && taken.stream().noneMatch(PositionalParamSpec::isMultiValue));
    }

    @Override
    public @Nullable String volume() {
        return volume;
    }

    /// Connects to the monitor itself, without selecting `--volume`.
    public QmpClient connectToHost() throws IOException, InterruptedException {
        Address given = address();
        return QmpClient.connect(given, CONNECT_TIMEOUT, tls(given), new QmpClient.Listener() {});
    }

    /// Returns the monitor of the host that is the primary of `--volume` or the server of a named quorum, or else
    /// [#address].
    public Address volumePrimary() throws IOException, InterruptedException {
        Address given = address();
        ServerConfig file = config();
        if (file != null && file.isOfQuorum()) {
            JsonNode quorum = execute("quorum-status", Json.object()).path(0);
            boolean isHere = quorum.path("server").asString().equals(file.get("--node"));
            return isHere ? given : Address.parse(quorum.path("server-monitor").asString());
        } else if (volume == null) {
            return given;
        }
        try (QmpClient host = connectToHost()) {
            ClusterClient cluster = new ClusterClient(Connection.over(host, CONNECT_TIMEOUT));
            String primary = cluster.volume(volume).primary();
            return cluster.status().hosts().stream()
                    .filter(each -> each.name().equals(primary))
                    .findFirst()
                    .map(each -> Address.parse(each.monitor()))
                    .orElseThrow(() -> new IOException(
                            "the volume %s has no primary; `lockstep volume status` shows why".formatted(volume)));
        }
    }

    @Override
    public boolean isGiven() {
        return pair != null || volume != null || super.isGiven();
    }

    @Override
    public Address address() throws IOException {
        // Rejects an unknown pair even if --monitor is given.
        ServerConfig _ = config();
        return super.address();
    }

    @Override
    public @Nullable ServerConfig config() throws IOException {
        if (pair == null) {
            return volume == null || super.isGiven() ? super.config() : ClusterOption.readDefault();
        }
        if (super.config() != null) {
            throw new UsageError("pass either the name of a pair or --config, not both");
        }
        return ServerConfig.named(ServerConfig.directory(), pair);
    }

    @Override
    protected Address defaultAddress(@Nullable ServerConfig file) {
        throw new UsageError(
                file == null
                        ? "no server is specified: pass --monitor ADDRESS, --config FILE or --pair NAME, or set "
                                + VARIABLE
                        : "%s has no 'monitor' line; add one and restart the server".formatted(file));
    }
}
