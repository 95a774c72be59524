package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.catalog.ClusterSettings;
import dev.lockstep.cluster.host.HostConfig;
import dev.lockstep.cluster.service.ClusterService;
import dev.lockstep.cluster.setup.KeyHelper;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.cluster.volume.VhostSockets;
import dev.lockstep.colo.arbiter.ArbiterOptions;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;
import picocli.CommandLine;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep cluster serve`.
@Command(
        name = "serve",
        description = {
            "Run the service of one host.",
            "",
            "`cluster init` and `cluster join` write its configuration, and start it as lockstep@cluster. It serves every volume of the"
                    + " cluster on one socket, and keeps replicas in its pool. It starts and serves without etcd.",
            "",
            "When it accepts clients, and a new host has had the time to join, it prints 'ready: ADDRESS' on standard output. SIGTERM and SIGINT stop it cleanly: it hands its primaries over first."
        },
        footer = {"", "Example:", "  lockstep cluster serve --config /etc/lockstep/cluster.host"})
final class ServeCommand implements Callable<Integer> {
    static final Duration HEARTBEAT_TIMEOUT_DEFAULT = Duration.ofSeconds(3);

    /// Leaves 5 minutes of the unit's `TimeoutStopSec` for the stop itself.
    private static final Duration STOP_WAIT_MAX = Duration.ofMinutes(15);

    @Option(names = "--name", required = true, paramLabel = "NAME", description = "This host's name in the cluster.")
    private String name = "";

    @Mixin
    private PlacementOptions placement = new PlacementOptions();

    @Option(
            names = "--pool",
            required = true,
            paramLabel = "DIR",
            description = "The directory of this host's replicas, which `cluster init` or `cluster join` has prepared.")
    @SuppressWarnings("NullAway.Init")
    private Path pool;

    @Option(
            names = "--export",
            required = true,
            paramLabel = "ADDRESS",
            description = "Where NBD clients connect: unix:PATH or HOST:PORT. The export name is the volume's name."
                    + " Beside unix:NAME.sock, the directory NAME.vhost has a vhost-user-blk socket for each volume.")
    @SuppressWarnings("NullAway.Init")
    private Address export;

    @Mixin
    private SocketAccess socketAccess = new SocketAccess();

    @Option(
            names = "--listen",
            required = true,
            paramLabel = "IP:PORT",
            description =
                    "Where the other hosts send replicated and forwarded requests. Guests migrate through PORT + 2.")
    @SuppressWarnings("NullAway.Init")
    private Address listen;

    @Option(
            names = "--monitor",
            required = true,
            paramLabel = "IP:PORT",
            description = "Where the other hosts send commands and heartbeats.")
    @SuppressWarnings("NullAway.Init")
    private Address monitor;

    @Option(
            names = "--former-address",
            paramLabel = "IP:PORT",
            description =
                    "An earlier value of --listen, which the service replaces in the cluster's records. `cluster set-address` adds and removes it.")
    private List<Address> formerAddresses = new ArrayList<>();

    @Option(
            names = "--control",
            paramLabel = "unix:PATH",
            description = "Where commands on this host connect. Default: they use --monitor.")
    private @Nullable Address control;

    @Option(
            names = "--tls-psk",
            required = true,
            paramLabel = "FILE",
            description = "The cluster's key, which encrypts and authenticates all TCP connections.")
    @SuppressWarnings("NullAway.Init")
    private Path keyFile;

    @Mixin
    private EtcdOptions etcd = new EtcdOptions();

    @Option(
            names = "--heartbeat-timeout",
            paramLabel = "SECONDS",
            description = "How long another host may be silent before its volumes fail over. Default: 3.")
    private Duration heartbeatTimeout = HEARTBEAT_TIMEOUT_DEFAULT;

    @Option(
            names = "--stop-wait",
            paramLabel = "SECONDS",
            description =
                    "How long a stop waits while a guest on another host cannot write without this host. Default: 300; at most 900.")
    private Duration stopWait = Duration.ofMinutes(5);

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        HostConfig config = config();
        return ServerProcess.run(spec.qualifiedName(), () -> {
            completeKeyFiles(Objects.requireNonNull(config.keys()));
            ClusterService service = start(config);
            socketAccess.applyTo(List.of(export), service::close);
            shareVhostSockets(config.export());
            metrics.serve(service.nodes().monitor()::execute, service::close);
            service.awaitJoining();
            return new ServerProcess.Server(export.absolute().toString(), service::awaitShutdown, () -> {
                try {
                    service.stop(stopWait);
                } finally {
                    metrics.stopServing();
                }
            });
        });
    }

    private static ClusterService start(HostConfig config) throws IOException, InterruptedException {
        try {
            return ClusterService.start(config);
        } catch (IOException e) {
            if (config.listen() instanceof Address.Tcp(String ip, int _) && HostAddress.isMissing(ip)) {
                throw new IOException(
                        "cannot start the service: this host does not have the address %s. Restore it, or run `lockstep cluster set-address NEW_IP`"
                                .formatted(ip),
                        e);
            }
            throw e;
        }
    }

    /// A crash during a rotation of the key may have left a certificate that does not match its private key.
    private static void completeKeyFiles(HostKeys keys) throws InterruptedException {
        try {
            keys.install(keys.ring());
        } catch (IOException e) {
            LoggerFactory.getLogger("lockstep.cluster").warn("cannot complete etcd's certificates: {}", e.getMessage());
        }
    }

    /// A failure leaves the NBD socket working.
    private static void shareVhostSockets(Address export) {
        try {
            if (export instanceof Address.Unix(Path socket)) {
                VhostSockets.share(socket);
            }
        } catch (IOException e) {
            LoggerFactory.getLogger("lockstep.cluster")
                    .warn("cannot open the vhost-user-blk sockets to the clients: {}", e.getMessage());
        }
    }

    /// Returns the configuration that some options of this command describe.
    static HostConfig parse(List<String> options) throws IOException {
        ServeCommand command = new ServeCommand();
        CommandLine parser = new CommandLine(command).setExpandAtFiles(false);
        Converters.register(parser);
        OptionFile.addTo(parser.getCommandSpec());
        var _ = parser.parseArgs(OptionFile.insert(parser, options.toArray(String[]::new)));
        return command.config();
    }

    /// A failover would wait for a time-out if this host used the member of the host that is lost.
    private static ArbiterOptions withLocalMemberFirst(ArbiterOptions etcd, String address) {
        List<Address> members = etcd.members().stream()
                .sorted(Comparator.comparing(
                        it -> !(it instanceof Address.Tcp tcp && tcp.host().equals(address))))
                .toList();
        return new ArbiterOptions(members, etcd.user(), etcd.password(), etcd.certificates(), etcd.fence());
    }

    private HostConfig config() throws IOException {
        socketAccess.check(export instanceof Address.Unix);
        if (control instanceof Address.Tcp) {
            throw new UsageError("--control must be a Unix socket; write unix:PATH");
        }
        if (stopWait.compareTo(STOP_WAIT_MAX) > 0) {
            throw new UsageError("--stop-wait must be at most %d seconds".formatted(STOP_WAIT_MAX.toSeconds()));
        }
        if (heartbeatTimeout.isZero()) {
            throw new UsageError("--heartbeat-timeout must be more than 0");
        }
        String address = monitor instanceof Address.Tcp tcp ? tcp.host() : "";
        ArbiterOptions arbiter = withLocalMemberFirst(etcd.arbiter(), address);
        KeyFiles files = SystemServices.keyFiles(keyFile, arbiter.certificates(), address);
        HostKeys keys = new HostKeys(files, KeyHelper.installer(files));
        try {
            HostConfig config = new HostConfig(
                    name,
                    placement.zone(),
                    pool.toAbsolutePath(),
                    placement.capacityBytes(),
                    export.absolute(),
                    listen,
                    monitor,
                    List.copyOf(formerAddresses),
                    control,
                    arbiter,
                    keys.tls(),
                    false,
                    keys.ring().current().fingerprint(),
                    heartbeatTimeout,
                    ClusterSettings.REPLACE_AFTER_DEFAULT,
                    keys);
            var _ = config.toRecord();
            return config;
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }
}
