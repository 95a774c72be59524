package dev.lockstep.cli.status;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.hub.HubClientOptions;
import dev.lockstep.cli.status.Report.Health;
import dev.lockstep.cli.status.Report.Problem;
import dev.lockstep.metrics.ServerState;
import dev.lockstep.nbd.Address;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.InvalidPathException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.regex.Pattern;
import org.apache.commons.io.file.PathUtils;
import org.jspecify.annotations.Nullable;

/// A server that is configured on this host.
///
/// @param file `NAME.conf`, or a server's option file that no such file names
/// @param command the arguments with which it is started
record Service(Path file, List<String> command, ServerConfig config) {
    /// The `WorkingDirectory` of the packaged services.
    static final Path WORKING_DIRECTORY = Path.of("/var/lib/lockstep");

    static final Duration CONNECT_TIMEOUT = Duration.ofSeconds(5);

    /// The first word of the command that reads an option file, by the file's extension.
    static final Map<String, String> COMMANDS = Map.of(
            "quorum", "quorum", "pair", "colo", "agent", "agent", "hub", "hub", "host", "cluster", "daemon", "daemon");

    private static final Pattern QUORUM = Pattern.compile("\\bquorum:\\d|driver\\W+quorum\\b");

    /// Reads `NAME.conf`, or a file with an extension in [#COMMANDS].
    static Service read(Path file) throws IOException {
        String verb = COMMANDS.get(PathUtils.getExtension(file));
        List<String> command = verb == null
                ? EnvironmentFile.read(file).words("COMMAND")
                : List.of(verb, OptionFile.OPTION, file.toString());
        if (command.isEmpty()) {
            throw new IOException("%s does not set COMMAND; add it, or move the file away".formatted(file));
        }
        return new Service(file, command, ServerConfig.ofCommand(file, command, WORKING_DIRECTORY));
    }

    /// Returns the files that the command in `NAME.conf` names, whether or not they can be read.
    static List<Path> namedFiles(Path file) {
        try {
            return EnvironmentFile.read(file).words("COMMAND").stream()
                    .map(word -> WORKING_DIRECTORY
                            .resolve(word.replace(OptionFile.OPTION + "=", ""))
                            .normalize())
                    .toList();
        } catch (IOException | InvalidPathException _) {
            // The file's own check reports this.
            return List.of();
        }
    }

    /// Returns the path of its option file, or null if it has none.
    private @Nullable Path optionFile() {
        String path = config.get(OptionFile.OPTION);
        return path == null ? null : Path.of(path);
    }

    /// Whether it runs `nbd` or `daemon`, whose TLS options do not apply to the monitor.
    private boolean isGeneric() {
        return List.of("nbd", "daemon", "storage-daemon").contains(command.getFirst());
    }

    private String kind() throws IOException {
        Path options = optionFile();
        if (isGeneric()) {
            List<?> lines = options == null ? List.of() : TextFile.read(options).statements("#", ";");
            return QUORUM.matcher(command + " " + lines).find() ? "quorum" : "server";
        }
        return switch (command.getFirst()) {
            case "colo", "vm" -> command.contains("attach") ? "client" : "pair";
            case "quorum", "agent", "hub", "cluster" -> command.getFirst();
            default -> "server";
        };
    }

    private String name(String kind) {
        boolean isNamed = !isGeneric() && !kind.equals("cluster");
        return Objects.requireNonNullElse(isNamed ? config.get("--name") : null, PathUtils.getBaseName(file));
    }

    private String unit() {
        String stem = PathUtils.getBaseName(file);
        boolean isGuest =
                PathUtils.getExtension(file).equals("pair") && Files.exists(file.resolveSibling(stem + ".qemu"));
        return "%s@%s.service".formatted(isGuest ? "lockstep-vm" : "lockstep", stem);
    }

    private @Nullable Address monitor(String kind) throws IOException {
        if (kind.equals("client") && command.stream().noneMatch(word -> word.startsWith("--monitor"))) {
            // Its option file is that of a node.
            return null;
        }
        String control = config.get("--control");
        Address address = control == null ? config.monitor() : Address.parse(control);
        if (address instanceof Address.Unix(Path socket)) {
            return new Address.Unix(WORKING_DIRECTORY.resolve(socket));
        }
        return address == null && kind.equals("hub") ? HubClientOptions.defaultMonitor() : address;
    }

    /// Asks the server's monitor. If that is impossible, the state of its unit explains why.
    ///
    /// A unit that has failed decides alone, because another server may have taken the monitor's address.
    Report check(Unit.Manager systemd) throws IOException, InterruptedException {
        String kind = kind();
        Address monitor = monitor(kind);
        Optional<Unit> unit = systemd.find(unit());
        Optional<Unit> inactive = unit.filter(it -> !it.isActive());
        if (inactive.isPresent() && (monitor == null || inactive.get().hasFailed())) {
            return inactive(kind, inactive.get());
        } else if (monitor == null) {
            return withoutMonitor(kind, unit.isPresent());
        }
        QmpClient.Listener noEvents = new QmpClient.Listener() {};
        try (QmpClient client = isGeneric()
                ? QmpClient.connect(monitor, CONNECT_TIMEOUT, noEvents)
                : MonitorOption.of(config).connect(monitor, CONNECT_TIMEOUT, noEvents)) {
            ServerCheck check = new ServerCheck(
                    new ServerState((query, arguments) -> client.execute(query, arguments, HostStatus.TIMEOUT)));
            return check.report(file.toString(), name(kind), kind);
        } catch (QmpException e) {
            return down(kind, Health.DOWN, "unavailable", Failure.sentence(e));
        } catch (IOException e) {
            if (inactive.isPresent()) {
                return inactive(kind, inactive.get());
            }
            String remedy = unit.map(it -> "run this as root, and see `journalctl -u %s`".formatted(it.word()))
                    .orElse("start the server that %s configures, or check its log".formatted(file));
            return down(kind, Health.DOWN, "unreachable", Failure.sentence(e) + "; " + remedy);
        }
    }

    private Report withoutMonitor(String kind, boolean isRunning) {
        String message =
                "its state is unknown, because it has no monitor; add the option --monitor in %s, and restart it"
                        .formatted(Objects.requireNonNullElse(optionFile(), file));
        if (!isRunning) {
            return down(kind, Health.DOWN, "unknown", message);
        }
        boolean hasCopies = !kind.equals("server") && !kind.equals("client");
        List<Problem> problems = hasCopies ? List.of(new Problem("monitor", "missing", message)) : List.of();
        return Report.examined(file.toString(), name(kind), kind, "running, without a monitor", problems);
    }

    private Report inactive(String kind, Unit unit) {
        if (unit.isChanging()) {
            String state = unit.state().equals("deactivating") ? "stopping" : "starting";
            return down(
                    kind, Health.CHANGING, state, "it is %s; see `systemctl status %s`".formatted(state, unit.word()));
        }
        if (unit.hasFailed()) {
            return down(kind, Health.DOWN, "failed", "its service has failed; " + unit.remedy());
        }
        boolean hasUnit = PathUtils.getExtension(file).equals("conf") || unit().startsWith("lockstep-vm@");
        String start = hasUnit ? "run `systemctl enable --now %s`".formatted(unit.word()) : "start its server";
        String message = "it does not run; %s, or move %s away if it is no longer used".formatted(start, file);
        return down(kind, Health.DOWN, "stopped", message);
    }

    private Report down(String kind, Health health, String state, String message) {
        return Report.unexamined(file.toString(), name(kind), kind, health, state, message);
    }
}
