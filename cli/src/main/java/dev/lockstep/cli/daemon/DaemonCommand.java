package dev.lockstep.cli.daemon;

import dev.lockstep.block.Urls;
import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.ScrubOptions;
import dev.lockstep.cli.server.Detached;
import dev.lockstep.cli.server.EarlyEnd;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.PidFile;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.control.Daemon;
import dev.lockstep.control.Monitors;
import dev.lockstep.control.node.StartNodes;
import dev.lockstep.export.fuse.FuseServer;
import dev.lockstep.image.ImageText;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.KeyValues;
import dev.lockstep.image.switches.ImagePlace;
import dev.lockstep.image.switches.SwitchStore;
import dev.lockstep.qmp.QmpServer;
import dev.lockstep.repagent.agent.Agent;
import dev.lockstep.scrub.ScrubSettings;
import java.io.Closeable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.InstantSource;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Spec;

/// `lockstep daemon`.
@Command(
        name = "daemon",
        description = {
            "Export disks and manage them through QMP, like qemu-storage-daemon.",
            "",
            "Options are applied from left to right. Each takes key=value,... or a JSON object. On "
                    + "the monitor command 'quit', SIGTERM, SIGINT or SIGHUP, the daemon completes the requests"
                    + " in flight, flushes the disks and exits with status 0."
        },
        footer = {
            "",
            "Example:",
            "  lockstep daemon --chardev socket,path=qmp.sock,server=on,wait=off,id=c \\",
            "      --monitor chardev=c \\",
            "      --blockdev driver=file,node-name=disk,filename=disk.raw \\",
            "      --nbd-server addr.type=unix,addr.path=nbd.sock \\",
            "      --export type=nbd,id=e,node-name=disk,writable=on"
        })
public final class DaemonCommand implements Callable<Integer> {
    /// The start-up step for one option.
    ///
    /// @param firstKey the key of a first value that is given without one
    private record Step(String option, String text, String firstKey, Action action) {
        Options options() {
            return text.startsWith("{") ? JsonOptions.parse(text) : KeyValues.parse(text, firstKey);
        }

        void run(Running running) throws IOException, InterruptedException {
            try {
                action.run(running, options());
            } catch (IOException | IllegalArgumentException e) {
                throw new IOException("%s %s: %s".formatted(option, Urls.redact(text), e.getMessage()), e);
            }
        }
    }

    /// Applies an option.
    @FunctionalInterface
    private interface Action {
        void run(Running running, Options options) throws IOException, InterruptedException;
    }

    private record Running(QmpServer monitor, Daemon daemon, Monitors monitors, StartNodes nodes) implements Closeable {
        /// Closes the monitor last, so that its clients receive the events for the removed exports.
        @Override
        public void close() throws IOException {
            try (monitor) {
                daemon.close();
            }
        }
    }

    private final List<Step> steps = new ArrayList<>();

    /// Identifies this server in the records of its disks' switches: the addresses of its monitors.
    private final StringBuilder server = new StringBuilder("daemon");

    @Option(
            names = "--pidfile",
            paramLabel = "FILE",
            description = "Write the process ID to FILE once all sockets are listening.")
    private @Nullable Path pidFile;

    @Option(names = "--daemonize", description = "Continue in the background once all sockets are listening.")
    private boolean daemonize;

    @Option(
            names = "--insecure",
            description =
                    "Allow a monitor that does not authenticate its clients on an address that other hosts can reach.")
    private boolean insecure;

    @Option(
            names = {"-T", "--trace"},
            paramLabel = "PATTERN",
            description = "Ignored, for compatibility with QEMU. Use -v for more logging.")
    @SuppressWarnings("UnusedVariable")
    private List<String> trace = new ArrayList<>();

    @Mixin
    private ScrubOptions scrub = new ScrubOptions();

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    @Option(
            names = "--blockdev",
            paramLabel = "NODE",
            description = "Open a node: driver=NAME,node-name=NAME and the driver's options.")
    void addNode(@Nullable String text) {
        step("--blockdev", "driver", text, this::openDisk);
    }

    private void openDisk(Running running, Options options) throws IOException, InterruptedException {
        running.daemon().addNode(running.nodes(), options, CalledAs.PROCESS.recordsSwitches());
    }

    @Option(
            names = "--device",
            paramLabel = "DEVICE",
            description = "Give a disk a device ID that follows it across snapshots: DRIVER,id=ID,drive=NODE.")
    void addDevice(@Nullable String text) {
        step("--device", "driver", text, (running, options) -> {
            Action add = options.find("drive") instanceof Options ? this::openDisk : execute("device_add");
            add.run(running, options);
        });
    }

    @Option(
            names = "--object",
            paramLabel = "OBJECT",
            description = "Define a secret, TLS credentials, an authorization rule, a throttle group or an agent: "
                    + "TYPE,id=ID,...")
    void addObject(@Nullable String text) {
        step("--object", "qom-type", text, execute("object-add"));
    }

    @Option(
            names = "--export",
            paramLabel = "EXPORT",
            description = "Export a node: TYPE,id=ID,node-name=NODE[,writable=on]. The type nbd takes [name=NAME] and "
                    + "must follow --nbd-server; vhost-user-blk takes addr.type=unix,addr.path=PATH[,num-queues=N]; "
                    + "fuse takes mountpoint=FILE[,growable=on].")
    void addExport(@Nullable String text) {
        step("--export", "type", text, execute("block-export-add"));
    }

    @Option(
            names = "--nbd-server",
            paramLabel = "SERVER",
            description = "Listen for NBD clients: addr.type=unix,addr.path=PATH or"
                    + " addr.type=inet,addr.host=HOST,addr.port=PORT, with"
                    + " tls-creds=ID,tls-authz=ID,max-connections=N,allow-from=NETWORK.")
    void addServer(@Nullable String text) {
        step("--nbd-server", "", text, (running, options) -> running.daemon().serve(options));
    }

    @Option(
            names = "--chardev",
            paramLabel = "CHARDEV",
            description = "Define an endpoint for a monitor: socket,id=ID,path=PATH,server=on,wait=off, the same "
                    + "with host=HOST,port=PORT, or stdio,id=ID.")
    void addChardev(@Nullable String text) {
        step(
                "--chardev",
                "backend",
                text,
                (running, options) -> running.monitors().addChardev(options));
    }

    @Option(names = "--monitor", paramLabel = "MONITOR", description = "Serve QMP on a character device: chardev=ID.")
    void addMonitor(@Nullable String text) {
        step(
                "--monitor",
                "chardev",
                text,
                (running, options) -> running.monitors().addMonitor(options));
    }

    /// Picocli calls each option's method with null before it parses.
    private void step(String option, String firstKey, @Nullable String text, Action action) {
        if (text != null) {
            steps.add(new Step(option, text, firstKey, action));
        }
    }

    private static Action execute(String command) {
        return (running, options) -> running.daemon().execute(command, options);
    }

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (daemonize && !Detached.isServer()) {
            EarlyEnd.over();
            return Detached.launch();
        }
        if (daemonize) {
            Detached.begin();
        }
        return ServerProcess.run(spec.qualifiedName(), this::start);
    }

    private StartNodes startNodes() throws IOException {
        Map<String, Options> nodes = new LinkedHashMap<>();
        Set<String> exported = new HashSet<>();
        Set<String> written = new HashSet<>();
        for (Step step : steps) {
            try {
                Options options = step.options();
                String name = ImagePlace.text(options, "node-name");
                if (options.find("drive") instanceof Options drive) {
                    name = StartNodes.name(drive);
                    nodes.putIfAbsent(name, ImageText.completed(drive));
                }
                if (step.option().equals("--export")
                        && !ImagePlace.text(options, "mountpoint").isEmpty()) {
                    // The mountpoint may be the image of an earlier option.
                    FuseServer.removeStaleMounts(Path.of(ImagePlace.text(options, "mountpoint")));
                }
                switch (step.option()) {
                    case "--blockdev" -> nodes.putIfAbsent(name, ImageText.completed(options));
                    case "--export", "--device" -> {
                        exported.add(name + ImagePlace.text(options, "drive"));
                        if (step.option().equals("--device") || StartNodes.isOn(options, "writable")) {
                            written.add(name + ImagePlace.text(options, "drive"));
                        }
                    }
                    case "--chardev" ->
                        server.append(' ').append(ImagePlace.text(options, "path") + ImagePlace.text(options, "port"));
                    default -> {}
                }
            } catch (IllegalArgumentException _) {
                // The step reports that when it runs.
            }
        }
        return new StartNodes(
                SwitchStore.HOST,
                server.toString(),
                nodes,
                exported,
                it -> exported.contains(it) && !written.contains(it));
    }

    private ServerProcess.Server start() throws IOException, InterruptedException {
        ScrubSettings scrubs = scrub.settings();
        StartNodes nodes = startNodes();
        QmpServer monitor = new QmpServer(CalledAs.PROCESS.qmpVersion(), InstantSource.system());
        Daemon daemon = new Daemon(monitor, Agent::start);
        daemon.scheduleScrubs(scrubs);
        Running running =
                new Running(monitor, daemon, new Monitors(monitor, daemon, new StandardChannel(), insecure), nodes);
        boolean done = false;
        try {
            monitor.hold();
            for (Step step : steps) {
                step.run(running);
            }
            daemon.switches().started();
            if (CalledAs.PROCESS.recordsSwitches()) {
                daemon.switches().trackAdded(SwitchStore.HOST, server.toString());
            }
            monitor.release();
            metrics.serve(monitor::execute);
            PidFile pid = pidFile == null ? null : PidFile.write(pidFile);
            done = true;
            return new ServerProcess.Server(
                    daemonize ? "in the background" : "", () -> awaitEnd(daemon), () -> close(running, pid));
        } finally {
            if (!done) {
                running.close();
            }
        }
    }

    private void awaitEnd(Daemon daemon) throws InterruptedException {
        if (daemonize) {
            Detached.ready(spec.commandLine().getParseResult().hasMatchedOption("--verbose"));
        }
        daemon.awaitQuit();
    }

    private static void close(Running running, @Nullable PidFile pid) throws IOException {
        try (pid;
                running) {
            // Closed in reverse order.
        }
    }
}
