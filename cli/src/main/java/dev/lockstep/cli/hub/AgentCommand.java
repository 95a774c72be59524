package dev.lockstep.cli.hub;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.file.ExclusiveDevices;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.file.SideFiles;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.cli.common.DiskArgument;
import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.colo.Disks.Disk;
import dev.lockstep.colo.PairTls;
import dev.lockstep.control.statistics.ExportQueries;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.switches.NamedImage;
import dev.lockstep.image.switches.NamedImage.Use;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.MutualTls;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.agent.Agent;
import dev.lockstep.repagent.agent.AgentMonitor;
import dev.lockstep.repagent.agent.AgentOptions;
import dev.lockstep.repagent.agent.LastState;
import java.io.Flushable;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep agent`.
@Command(
        name = "agent",
        description = {
            "Serve a machine's disks over NBD and replicate them asynchronously to a hub.",
            "",
            "The guest waits only for its local disks. If the hub is unreachable or slow, the agent "
                    + "tracks the changed blocks and sends them later.",
            "",
            "When it is listening, the agent prints 'ready: URI' on standard output, with one URI for "
                    + "each disk. On SIGTERM or SIGINT it completes the requests in flight, gives the hub 5 seconds"
                    + " to acknowledge the last writes, and exits with status 0."
        },
        footer = {
            "",
            "Example:",
            "  lockstep agent --name vm1 --hub hub1:10810 --tls-certificates /etc/lockstep \\",
            "      --disk V1:raw=a.raw --disk V2:qcow2=b.qcow2 --export unix:/run/vm1.sock"
        })
public final class AgentCommand implements Callable<Integer> {
    @Option(
            names = "--name",
            required = true,
            paramLabel = "MACHINE",
            description = "The name of the machine on the hub.")
    private String name = "";

    @Option(
            names = "--hub",
            required = true,
            paramLabel = "ADDRESS",
            description = "The hub's address for agents: HOST:PORT (usually port 10810) or unix:PATH.")
    @SuppressWarnings("NullAway.Init")
    private Address hub;

    @Option(
            names = "--disk",
            required = true,
            paramLabel = "[NAME[:FMT]=]IMAGE",
            description =
                    "A disk of the machine: a file, a block device, or anything else that `lockstep nbd` serves. NAME is the name"
                            + " of its volume on the hub and of its export. Repeat the option for each disk. A single disk may omit NAME, which is then the machine's name.")
    private List<Disk> disks = new ArrayList<>();

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description =
                    "The format of the disks that specify none: once for all disks, or once for each. Default: raw for *.raw, or else probed. Specify raw for other raw"
                            + " disks, because a guest cannot write an image header to a disk that was probed as raw.")
    private List<String> formats = List.of();

    @Option(
            names = "--export",
            required = true,
            paramLabel = "ADDRESS",
            description = "The NBD address for the guest: unix:PATH or HOST:PORT. Port 0 selects a free port.")
    @SuppressWarnings("NullAway.Init")
    private Address export;

    @Option(
            names = {"-n", "--nocache"},
            description = "Use direct I/O (O_DIRECT) for the disks.")
    private boolean noCache;

    @Option(
            names = "--state",
            paramLabel = "DIR",
            description = "The directory for the write-intent bitmaps, one small file for each disk. Required for block"
                    + " devices and remote disks. Default: beside the disk, with .repagent appended to its name.")
    private @Nullable Path state;

    @Option(
            names = "--freeze-hook",
            paramLabel = "FILE",
            description = "The program for 'lockstep hub mark --quiesce'. 'FILE freeze' must flush and suspend the "
                    + "guest's writes, and 'FILE thaw' must resume them. Each call is killed after 30 seconds.")
    private @Nullable Path freezeHook;

    @Option(
            names = "--monitor",
            paramLabel = "ADDRESS",
            description = "The address of the QMP monitor. 'lockstep ctl --monitor ADDRESS query-agent' shows the "
                    + "replication state.")
    private @Nullable Address monitor;

    @Option(
            names = "--insecure",
            description = "Allow --hub, --export and --monitor addresses that are not local without TLS. The traffic is"
                    + " then neither encrypted nor authenticated.")
    private boolean insecure;

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Mixin
    private SocketAccess socketAccess = new SocketAccess();

    @Mixin
    private PairTlsOptions tlsOptions = new PairTlsOptions();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    private final CountDownLatch quit = new CountDownLatch(1);
    private final List<OpenImage> images = new ArrayList<>();

    @Override
    public Integer call() throws IOException, InterruptedException {
        socketAccess.check(export instanceof Address.Unix);
        PairTls tls = tlsOptions.tls();
        try {
            MutualTls.checkPrivate("--export", export, insecure || tls.isOn());
            if (monitor != null) {
                MutualTls.checkPrivate("--monitor", monitor, insecure || tls.isOn());
            }
            AgentOptions options = AgentOptions.of(name, hub, tls.client(hub), freezeHook, insecure);
            tls.check();
            return ServerProcess.run(spec.qualifiedName(), () -> start(options, tls));
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    private ServerProcess.Server start(AgentOptions options, PairTls tls) throws IOException {
        Closer opened = new Closer();
        boolean done = false;
        try {
            Agent agent = opened.add(Agent.of(options, InstantSource.system()));
            List<Export> exports = new ArrayList<>();
            Map<String, Gate> gates = new HashMap<>();
            for (Disk disk : DiskArgument.withFormats(disks, formats)) {
                if (disk.name().isEmpty() && disks.size() > 1) {
                    throw new UsageError("--disk %s has no name. With several disks, write each as NAME=IMAGE"
                            .formatted(disk.image()));
                }
                String volume = disk.name().isEmpty() ? name : disk.name();
                Gate gate = protect(agent, volume, disk, opened);
                gates.put(volume, gate);
                exports.add(new Export(volume, "", gate));
            }
            QmpServer commands = opened.add(AgentMonitor.create(agent, gates, quit::countDown));
            agent.begin();
            ExportQueries.register(commands, exports);
            metrics.serve(commands::execute);
            if (monitor != null) {
                Address _ = commands.listen(monitor, tls.server(monitor));
            }
            NbdServer server = opened.add(NbdServer.start(
                    Exports.of(exports.toArray(Export[]::new)),
                    tls.serverOptions(export).withSpin(ServerOptions.SPIN_ALONE)));
            agent.watchGuests(_ -> !server.exportsInUse().isEmpty());
            agent.watchProcesses(device ->
                    server.clientProcesses(used -> used.root().device().equals(device)));
            opened.add(server::finishConnections);
            Address bound = Reachable.from(server.listen(export));
            socketAccess.applyTo(List.of(bound), () -> {});
            done = true;
            return new ServerProcess.Server(
                    exports.stream()
                            .map(each -> new NbdUri(bound, each.name(), tls.uri(export)).format())
                            .collect(Collectors.joining(" ")),
                    quit::await,
                    () -> Shutdown.run("the agent", this::prepareStop, opened::close));
        } finally {
            if (!done) {
                opened.close();
            }
        }
    }

    private Map<String, Flushable> prepareStop() {
        Map<String, Flushable> open = new HashMap<>();
        images.forEach(image -> open.putAll(image.prepareStop()));
        return open;
    }

    private Gate protect(Agent agent, String volume, Disk given, Closer opened) throws IOException {
        NamedImage.check(given.image(), Use.WRITE);
        LastState last = opened.add(new LastState(Path.of(given.image())));
        OpenImage image =
                opened.add(PageCache.evictingOnOpen(() -> ExclusiveDevices.claimingOnOpen(() -> OpenImage.open(
                        new ImageSpec(given.image(), given.format(), false),
                        Inherited.NOTHING.withUnmap(true).withDirect(noCache),
                        Drivers.all()))));
        images.add(image);
        image.warnOfGuesses();
        Path log = log(volume, image.image().filename());
        Path file = Path.of(image.image().filename());
        if (!file.equals(Path.of(given.image()))) {
            // A name such as json:{...} reveals its file only when it is opened.
            return new Gate(opened.add(agent.protect(volume, image.connect(false), log, file)));
        }
        Gate gate = image.connect(false);
        last.includeFilesOf(gate);
        BlockDevice disk = opened.add(agent.protect(volume, gate, log, last.isOutdated(log)));
        agent.setImageFile(volume, file);
        last.follow(log);
        return new Gate(disk);
    }

    private Path log(String volume, String file) throws IOException {
        if (state != null) {
            SideFiles.createDirectories(state, Path.of(file));
            return state.resolve("%s-%s.repagent".formatted(name, volume));
        }
        if (!Files.isRegularFile(Path.of(file))) {
            throw new UsageError("the disk '%s' is not a local regular file.".formatted(volume)
                    + " Pass --state with a directory for its write-intent bitmap");
        }
        return Path.of(file + ".repagent");
    }
}
