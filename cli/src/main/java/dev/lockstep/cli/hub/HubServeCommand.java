package dev.lockstep.cli.hub;

import dev.lockstep.cli.colo.Sides;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.ServerProcess;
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
            "Run a hub, which stores the replicas and recovery points of the machines whose agents connect.",
            "",
            "Recovery points are read-only NBD exports. MACHINE/VOLUME is the newest. "
                    + "MACHINE/VOLUME@POINT selects one by its name, or by a time such as 14:03:20."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep hub serve --dir /replicas --tls-certificates /etc/lockstep",
            "  lockstep hub serve --dir /replicas --keep 7d --space 500G --insecure"
        })
final class HubServeCommand implements Callable<Integer> {

    @Option(
            names = "--dir",
            required = true,
            paramLabel = "DIR",
            description = "The directory for all replicas and journals. It is created if necessary.")
    @SuppressWarnings("NullAway.Init")
    private Path directory;

    @Option(
            names = "--keep",
            paramLabel = "TIME",
            defaultValue = "24h",
            description = "The retention period, such as 30m, 24h or 7d. The hub keeps one recovery point a second for "
                    + "the last hour, one a minute for the last day, and one an hour before that. Default: "
                    + "${DEFAULT-VALUE}.")
    private String keep = "";

    @Option(
            names = "--max-lag",
            paramLabel = "TIME",
            converter = Converters.Interval.class,
            description = "The recovery point objective (RPO), such as 30s or 5m. A machine whose newest recovery "
                    + "point is older is behind, not protected. Default: 10s.")
    private Duration maxLag = Protocol.DEFAULT_MAX_LAG;

    @Option(
            names = "--space",
            paramLabel = "BYTES",
            description = "The size limit for all journals, not counting the replica images. The oldest recovery points"
                    + " of the largest journals are deleted first. Default: the free space of the file system.")
    private Converters.@Nullable Bytes space;

    @Option(
            names = "--listen",
            paramLabel = "ADDRESS",
            description = "The address for agents. Default: port 10810, on all interfaces with TLS or --insecure. "
                    + "Otherwise it is on loopback, and admits only the hub's user and root.")
    private @Nullable Address listen;

    @Option(
            names = "--export",
            paramLabel = "ADDRESS",
            description = "The address for NBD clients. Default: port 10809, for the same hosts and users as the "
                    + "default of --listen.")
    private @Nullable Address export;

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Mixin
    private HubMonitorOption monitor = new HubMonitorOption();

    @Option(
            names = "--insecure",
            description = "Allow other hosts to connect without TLS. The traffic is then neither encrypted nor "
                    + "authenticated, so use this only on a trusted network.")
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
        boolean isPrivate = !admitsOtherHosts();
        Hub hub = Hub.start(options, new Hub.OwnUserOnly(isPrivate && listen == null, isPrivate && export == null));
        Sides.printPort(spec.qualifiedName(), "--listen", options.agents(), String.valueOf(hub.agentAddress()));
        DiskHealth health = new DiskHealth();
        metrics.serve(
                (command, arguments) -> command.equals(DiskHealth.COMMAND)
                        ? health.check(List.of(new DiskHealth.Directory(directory)))
                        : hub.execute(command, arguments),
                hub::close);
        NbdUri uri = new NbdUri(
                Reachable.from(hub.exportAddress()), "", options.tls().uri(hub.exportAddress()));
        return new ServerProcess.Server(uri.format(), hub::awaitQuit, hub::close);
    }

    private HubOptions options() {
        if (space != null && space.count() > 0 && space.count() < 1024) {
            throw new UsageError(
                    "--space %d is in bytes, and would delete all older recovery points. Add a unit, as in %dG"
                            .formatted(space.count(), space.count()));
        }
        String host = admitsOtherHosts() ? Address.Tcp.ANY_HOST : "127.0.0.1";
        return UsageError.checked(() -> new HubOptions(
                        directory,
                        span(keep),
                        space == null ? Long.MAX_VALUE : space.count(),
                        or(listen, host, Protocol.PORT),
                        or(export, host, NbdProtocol.DEFAULT_PORT),
                        monitor.address().absolute(),
                        monitor.tls(),
                        maxLag)
                .checked(insecure));
    }

    private boolean admitsOtherHosts() {
        return insecure || monitor.tls().isOn();
    }

    private static Address or(@Nullable Address given, String host, int port) {
        return Objects.requireNonNullElseGet(given, () -> new Address.Tcp(host, port))
                .absolute();
    }

    private static Duration span(String text) {
        return Converters.span(text)
                .orElseThrow(() -> new UsageError(
                        "invalid --keep '%s': use a number with m, h or d, such as 30m, 24h or 7d".formatted(text)));
    }
}
