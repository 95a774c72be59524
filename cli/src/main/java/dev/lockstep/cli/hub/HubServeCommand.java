package dev.lockstep.cli.hub;

import dev.lockstep.cli.colo.Sides;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.colo.PairTls;
import dev.lockstep.metrics.DiskHealth;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdProtocol;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.repagent.Protocol;
import dev.lockstep.repagent.hub.Hub;
import dev.lockstep.repagent.hub.HubOptions;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep hub serve`.
@Command(
        name = "serve",
        description = {
            "Keep the disks of machines whose agents connect, and every moment of them.",
            "",
            "Moments are read-only NBD exports: MACHINE/VOLUME is the newest,"
                    + " MACHINE/VOLUME@14:03:20 the last one before that time."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep hub serve --dir /replicas --tls-certificates /etc/lockstep",
            "  lockstep hub serve --dir /replicas --keep 7d --space 500G --insecure"
        })
final class HubServeCommand implements Callable<Integer> {
    private static final Pattern SPAN = Pattern.compile("([0-9]{1,6})([mhd])");

    @Option(
            names = "--dir",
            required = true,
            paramLabel = "DIR",
            description = "The folder that holds everything; it is made if it is missing.")
    @SuppressWarnings("NullAway.Init")
    private Path folder;

    @Option(
            names = "--keep",
            paramLabel = "TIME",
            defaultValue = "24h",
            description = "How far back one can go: 30m, 24h or 7d. Each second of the last hour is kept, a"
                    + " minute of the last day, an hour before that. Default: ${DEFAULT-VALUE}.")
    private String keep = "";

    @Option(
            names = "--space",
            paramLabel = "BYTES",
            description = "What the past may take, besides the newest state of each disk: the oldest"
                    + " moments go first. Default: what the file system has.")
    private Converters.@Nullable Bytes space;

    @Option(
            names = "--listen",
            paramLabel = "ADDRESS",
            description = "Where agents connect. Default: port 10810, for other hosts only with TLS or --insecure.")
    private @Nullable Address listen;

    @Option(
            names = "--export",
            paramLabel = "ADDRESS",
            description = "Where NBD clients connect. Default: port 10809, likewise.")
    private @Nullable Address export;

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Mixin
    private HubMonitorOption monitor = new HubMonitorOption();

    @Option(
            names = "--insecure",
            description = "Let other hosts connect without TLS. Nothing encrypts or authenticates what"
                    + " goes over the network then: use it on one of your own only.")
    private boolean insecure;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        HubOptions options = options();
        return ServerProcess.run(spec.qualifiedName(), () -> start(options));
    }

    private ServerProcess.Server start(HubOptions options) throws IOException {
        Hub hub = Hub.start(options);
        Sides.tellPort(spec.qualifiedName(), "--listen", options.agents(), String.valueOf(hub.agentAddress()));
        DiskHealth health = new DiskHealth();
        metrics.serve(
                (command, arguments) -> command.equals(DiskHealth.COMMAND)
                        ? health.check(List.of(new DiskHealth.Directory(folder)))
                        : hub.execute(command, arguments),
                hub::close);
        NbdUri uri = new NbdUri(
                Reachable.from(hub.exportAddress()), "", options.tls().uri(hub.exportAddress()));
        return new ServerProcess.Server(uri.format(), hub::awaitQuit, hub::close);
    }

    private HubOptions options() {
        PairTls tls = monitor.tls();
        String host = insecure || tls.isOn() ? Reachable.ANY_IPV4 : "127.0.0.1";
        try {
            return new HubOptions(
                            folder,
                            span(keep),
                            space == null ? Long.MAX_VALUE : space.count(),
                            or(listen, host, Protocol.PORT),
                            or(export, host, NbdProtocol.DEFAULT_PORT),
                            monitor.address().absolute(),
                            tls)
                    .checked(insecure);
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    private static Address or(@Nullable Address given, String host, int port) {
        return Objects.requireNonNullElseGet(given, () -> new Address.Tcp(host, port))
                .absolute();
    }

    private static Duration span(String text) {
        Matcher span = SPAN.matcher(text);
        if (!span.matches()) {
            throw new UsageError("--keep '%s' is no time: write 30m, 24h or 7d".formatted(text));
        }
        long count = Long.parseLong(span.group(1));
        return switch (span.group(2)) {
            case "m" -> Duration.ofMinutes(count);
            case "h" -> Duration.ofHours(count);
            default -> Duration.ofDays(count);
        };
    }
}
