package dev.lockstep.cli.colo;

import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.MemberArgument;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.link.Peer;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.colo.volume.AttachedVolume;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.MutualTls;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep colo attach`.
@Command(
        name = "attach",
        description = {
            "Serve a pair's volume on a host that has no copy of the disk.",
            "",
            "Requests are forwarded to whichever node is the primary. Clients stay connected through a switchover or a"
                    + " failover. The nodes must run `lockstep colo node` in sync or checkpoint mode.",
            "",
            "When it has found the primary and accepts clients, it prints 'ready: URI' on standard output."
        },
        footer = {"", "Example:", "  lockstep colo attach --config vm1.pair --export unix:/run/vm1.sock"})
final class AttachCommand implements Callable<Integer> {
    @Option(
            names = OptionFile.OPTION,
            required = true,
            paramLabel = "FILE",
            description =
                    "The configuration file of any node, from which the volume's name, the addresses of the nodes,"
                            + " the key file and the TLS options are read. If it has a peer line and listens on all addresses, give both nodes' files.")
    private List<String> configs = List.of();

    @Option(
            names = "--export",
            required = true,
            paramLabel = "ADDRESS",
            description = "Where this host's clients connect: unix:PATH or HOST:PORT.")
    @SuppressWarnings("NullAway.Init")
    private Address export;

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "Where a QMP monitor listens, for `lockstep colo status`.")
    private @Nullable Address monitor;

    @Option(
            names = "--client-timeout",
            paramLabel = "SECONDS",
            description =
                    "How long requests wait while no node can serve them, before they fail with EIO. The start waits as long."
                            + " Default: no limit, and 120 for the start.")
    private Duration clientTimeout = AttachedVolume.NO_TIMEOUT;

    @Option(
            names = "--insecure",
            description = "Allow --export and --monitor addresses that other hosts can reach without TLS."
                    + " Default: as in the configuration file.")
    private boolean insecure;

    @Mixin
    private VhostUserOption vhostUser = new VhostUserOption();

    @Mixin
    private PairTlsOptions tls = new PairTlsOptions();

    @Mixin
    private KeyFileOption keyFile = new KeyFileOption();

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Mixin
    private SocketAccess socketAccess = new SocketAccess();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Override
    public Integer call() throws IOException, InterruptedException {
        List<ServerConfig> files = new ArrayList<>();
        for (String file : configs) {
            files.add(ServerConfig.read(Path.of(file)));
        }
        tls.fillFrom(files.getFirst());
        keyFile.fillFrom(files.getFirst());
        EncryptionKey key = keyFile.read(List.of());
        PairTls credentials = tls.tls();
        List<Peer> nodes = nodes(files, credentials);
        if (!clientTimeout.isPositive()) {
            throw new UsageError("--client-timeout must be greater than zero");
        }
        String configured = files.getFirst().get("--insecure");
        checkAddresses(credentials.isOn() || insecure || (configured != null && OptionFile.isOn(configured)));
        socketAccess.check(export instanceof Address.Unix);
        return ServerProcess.run(spec.qualifiedName(), () -> {
            AttachedVolume volume = AttachedVolume.start(
                    nodes,
                    export.absolute(),
                    monitor == null ? null : monitor.absolute(),
                    credentials,
                    key,
                    clientTimeout);
            socketAccess.applyTo(List.of(export), volume::close);
            vhostUser.serve(volume::serve, socketAccess, volume::close);
            metrics.serve(volume::execute, volume::close);
            return new ServerProcess.Server(Sides.readyLine(volume.exports()), volume::awaitQuit, volume::stop);
        });
    }

    private static List<Peer> nodes(List<ServerConfig> files, PairTls tls) throws IOException {
        Map<Address, Peer> byMonitor = new LinkedHashMap<>();
        String name = required(files.getFirst(), "name");
        for (ServerConfig file : files) {
            if (!required(file, "name").equals(name)) {
                throw new UsageError("%s and %s describe different pairs".formatted(files.getFirst(), file));
            }
            for (Member member : file.members()) {
                Address monitor = Address.parse(member.monitor());
                byMonitor.putIfAbsent(
                        monitor, new Peer(new NbdUri(Address.parse(member.listen()), name), monitor, tls));
            }
            if (file.get("--member") != null) {
                continue;
            }
            for (List<String> keys : List.of(List.of("listen", "monitor"), List.of("peer", "peer-monitor"))) {
                Address listen = address(file, keys.getFirst());
                Address monitor = address(file, keys.getLast());
                if (!MemberArgument.isWildcard(listen) && !MemberArgument.isWildcard(monitor)) {
                    byMonitor.putIfAbsent(monitor, new Peer(new NbdUri(listen, name), monitor, tls));
                }
            }
        }
        if (byMonitor.size() < 2 && files.getFirst().get("--member") == null) {
            throw new UsageError("%s has the address of only one node; also pass the other node's file with --config"
                    .formatted(files.getFirst()));
        }
        return List.copyOf(byMonitor.values());
    }

    private void checkAddresses(boolean isProtectedOrAllowed) {
        try {
            MutualTls.checkPrivate("--export", export, isProtectedOrAllowed);
            if (monitor != null) {
                MutualTls.checkPrivate("--monitor", monitor, isProtectedOrAllowed);
            }
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    private static Address address(ServerConfig file, String key) {
        try {
            return Address.parse(required(file, key)).absolute();
        } catch (IllegalArgumentException e) {
            throw new UsageError("%s: %s: %s".formatted(file, key, e.getMessage()));
        }
    }

    private static String required(ServerConfig file, String key) {
        String value = file.get("--" + key);
        if (value == null) {
            throw new UsageError(
                    "%s has no '%s' line; pass the configuration file of a `lockstep colo node`".formatted(file, key));
        }
        return value;
    }
}
