package dev.lockstep.cli;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.GarbageLimit;
import dev.lockstep.block.QemuLink;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.open.NamePolicy;
import dev.lockstep.block.posix.DelayedExit;
import dev.lockstep.block.posix.Libc;
import dev.lockstep.cli.backup.BackupCommand;
import dev.lockstep.cli.cluster.ClusterCommand;
import dev.lockstep.cli.cluster.CsiCommand;
import dev.lockstep.cli.cluster.GuestCommand;
import dev.lockstep.cli.cluster.SnapshotCommand;
import dev.lockstep.cli.cluster.VolumeCommand;
import dev.lockstep.cli.colo.ColoCommand;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.Log;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerPlace;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.copy.CopyCommand;
import dev.lockstep.cli.ctl.CtlCommand;
import dev.lockstep.cli.ctl.TopCommand;
import dev.lockstep.cli.daemon.DaemonCommand;
import dev.lockstep.cli.demo.DemoCommand;
import dev.lockstep.cli.disk.DiskCommand;
import dev.lockstep.cli.hub.AgentCommand;
import dev.lockstep.cli.hub.HubCommand;
import dev.lockstep.cli.img.ImgCommand;
import dev.lockstep.cli.info.InfoCommand;
import dev.lockstep.cli.io.IoCommand;
import dev.lockstep.cli.mount.MountCommands;
import dev.lockstep.cli.nbd.NbdCommand;
import dev.lockstep.cli.quorum.QuorumCommand;
import dev.lockstep.cli.server.EarlyEnd;
import dev.lockstep.cli.server.ProcessArguments;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.cli.server.StandardStreams;
import dev.lockstep.cli.status.HostStatusCommand;
import dev.lockstep.cli.status.MonitorCommand;
import dev.lockstep.cli.vm.VmCommand;
import dev.lockstep.image.switches.NamedImage;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import picocli.AutoComplete;
import picocli.CommandLine;
import picocli.CommandLine.Command;
import picocli.CommandLine.IVersionProvider;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.ParameterException;
import picocli.CommandLine.ParseResult;
import picocli.CommandLine.RunLast;
import picocli.CommandLine.Spec;

/// The entry point of the `lockstep` program, and its top-level command.
@Command(
        name = "lockstep",
        description =
                "Serve virtual disks over NBD, keep copies in a quorum, and replicate them between hosts with COLO.",
        footer = {
            "",
            "Examples:",
            "  lockstep nbd -f raw -t -e 0 -k d.sock d.raw   serve a disk on a Unix socket, as qemu-nbd does",
            "  lockstep help quorum                          how to serve three copies as one disk",
            "  lockstep help colo                            how to run a replicated pair",
            "  lockstep demo                                 run a pair through a crash and a failover",
            "  lockstep help cluster                         how to run a cluster",
            "  lockstep copy nbd://a local.raw               copy a disk, as nbdcopy does",
            "",
            "Errors are printed to standard error, and the exit status is then 1."
        })
public final class Main implements Callable<Integer> {

    /// The width of help text. The man page generator raises it, because it wraps lines itself.
    private static final int HELP_COLUMNS = Integer.getInteger("lockstep.columns", 100);

    /// The name of `daemon` when it is invoked as qemu-storage-daemon.
    private static final String STORAGE_DAEMON = "storage-daemon";

    /// A hidden command that prints the bash completion script, for packaging.
    private static final String COMPLETION = "generate-completion";

    private static final String HELP = "help";

    private static final String VERBOSE = "--verbose";

    static final String ALLOW_URL = "--allow-url";
    static final String ALLOW_PATH = "--allow-path";

    private static final List<String> COMMANDS = CommandGroups.commands();

    /// The commands that replace tools of QEMU and libnbd.
    private static final List<String> DROP_IN_COMMANDS =
            List.of("nbd", "info", "copy", "img", "io", "daemon", STORAGE_DAEMON);

    /// The commands whose sockets are private under any umask.
    private static final List<String> PRIVATE_COMMANDS =
            List.of("nbd", "daemon", STORAGE_DAEMON, "backup", "colo", "vm", "hub", "agent", "cluster");

    /// The commands that accept a server's command line in brackets.
    private static final List<String> BRACKET_COMMANDS = List.of("info", "copy");

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    /// Provides the output of `--version`.
    static final class Version implements IVersionProvider {
        @Override
        public String[] getVersion() {
            return CalledAs.PROCESS.version();
        }
    }

    private Main() {}

    /// Runs one command and exits with its status.
    public static void main(String[] typed) {
        StandardStreams.occupy();
        GarbageLimit.startIfEnabled();
        String[] arguments =
                VmCommand.withDefaultCommand(CalledAs.PROCESS.commandLine(ProcessArguments.protect(typed)));
        CalledAs.PROCESS.installTranslation();
        EarlyEnd.expect(arguments);
        int status;
        try {
            if (arguments.length > 0 && arguments[0].equals("img")) {
                // Bind the C library in parallel with parsing. In a server, the signal thread does this.
                Thread _ = Thread.ofPlatform().daemon().start(() -> Libc.function("open"));
            }
            CommandLine commandLine = commandLineFor(arguments);
            if (arguments.length > 0 && PRIVATE_COMMANDS.contains(arguments[0]) && !CalledAs.PROCESS.keepsUmask()) {
                SocketAccess.restrictUmask();
            }
            status = execute(commandLine, arguments);
        } catch (RuntimeException | Error e) {
            status = Failure.ofCrash(e);
        } finally {
            EarlyEnd.over();
        }
        if (System.out.checkError() && status == 0 && !EarlyEnd.isServer(arguments)) {
            status = Failure.ofOutput();
        }
        DelayedExit.commandEnded();
        if (status == 0) {
            // A command that succeeded has closed everything, so no shutdown hook is needed. exit()
            // would first load the JDK's logging system.
            Runtime.getRuntime().halt(0);
        }
        System.exit(status);
    }

    static int execute(String... arguments) {
        return execute(commandLineFor(arguments), arguments);
    }

    private static CommandLine commandLineFor(String... arguments) {
        return arguments.length == 0 ? commandLine(HELP) : commandLine(arguments);
    }

    private static int execute(CommandLine commandLine, String[] arguments) {
        CommandLine used = commandLine.getSubcommands().get(arguments.length == 0 ? "" : arguments[0]);
        if (used == null) {
            return commandLine.execute(arguments);
        }
        try {
            ArgumentEncoding.check(arguments);
            return commandLine.execute(expand(commandLine, arguments));
        } catch (UsageError e) {
            return Failure.of(e, used);
        } catch (ParameterException e) {
            return Failure.ofParsing(e, arguments);
        }
    }

    /// Rewrites what picocli cannot parse: commands in brackets, abbreviated options, the name of a
    /// pair, and configuration files.
    static String[] expand(CommandLine program, String... arguments) {
        String[] separated =
                BRACKET_COMMANDS.contains(arguments[0]) ? ServerPlace.fold(arguments) : ImgCommand.separated(arguments);
        String[] completed = ShortenedOptions.complete(program, separated);
        if (arguments[0].equals("monitor")) {
            completed = MonitorCommand.withDefaultConfig(completed);
        }
        return OptionFile.insert(program, MonitorOption.expandPairName(program, completed));
    }

    @Override
    public Integer call() {
        spec.commandLine().usage(System.out);
        return 0;
    }

    /// Builds the command tree. Building a command loads many classes, so if the first argument
    /// names a command, only that one is built. Otherwise the commands that no argument names are only
    /// summaries. Without arguments, and for the completion script, the tree is complete.
    static CommandLine commandLine(String... arguments) {
        CommandLine commandLine = new CommandLine(new Main());
        String first = arguments.length == 0 ? "" : arguments[0];
        String second = arguments.length < 2 ? "" : arguments[1];
        boolean single = (COMMANDS.contains(first) && !first.equals(HELP)) || first.equals(STORAGE_DAEMON);
        List<String> needed = arguments.length == 0 || first.equals(COMPLETION) ? COMMANDS : List.of(arguments);
        for (String name : single ? List.of(first) : COMMANDS) {
            if (needed.contains(name)) {
                commandLine.addSubcommand(name, command(name, single ? second : ""));
            }
        }
        if (first.equals(COMPLETION)) {
            commandLine.addSubcommand(COMPLETION, new AutoComplete.GenerateCompletion());
        }
        Converters.register(commandLine);
        commandLine
                .setCaseInsensitiveEnumValuesAllowed(true)
                .setUsageHelpWidth(HELP_COLUMNS)
                .setExpandAtFiles(false)
                .setParameterExceptionHandler(Failure::ofParsing)
                .setExecutionExceptionHandler(Failure::ofRunning)
                .setExecutionStrategy(Main::run);
        configure(commandLine);
        if (CalledAs.PROCESS.groupsHelp()) {
            commandLine.setHelpFactory(new GroupedHelp.Factory());
        }
        if (!single) {
            for (String name : COMMANDS) {
                if (!needed.contains(name)) {
                    commandLine.addSubcommand(name, summary(name));
                }
            }
            CommandGroups.install(commandLine);
        }
        return commandLine;
    }

    private static Object command(String name, String second) {
        return switch (name) {
            case "nbd" -> new NbdCommand();
            case "info" -> new InfoCommand();
            case "copy" -> new CopyCommand();
            case "img" -> ImgCommand.commandLine(second);
            case "io" -> new IoCommand();
            case "daemon" -> new DaemonCommand();
            case STORAGE_DAEMON -> new CommandLine(new DaemonCommand()).setCommandName(name);
            case "ctl" -> new CtlCommand();
            case "status" -> new HostStatusCommand();
            case "monitor" -> new MonitorCommand();
            case "top" -> new TopCommand();
            case "backup" -> new BackupCommand();
            case "cluster" -> new ClusterCommand();
            case "volume" -> new VolumeCommand();
            case "snapshot" -> new SnapshotCommand();
            case "guest" -> new GuestCommand();
            case "csi" -> new CsiCommand();
            case "mount" -> new MountCommands.Mount();
            case "unmount" -> new MountCommands.Unmount();
            case "map" -> new MountCommands.MapDevice();
            case "unmap" -> new MountCommands.Unmap();
            case "disk" -> new DiskCommand();
            case "quorum" -> QuorumCommand.commandLine(second);
            case "colo" -> new ColoCommand();
            case "vm" -> VmCommand.commandLine();
            case "hub" -> new HubCommand();
            case "agent" -> new AgentCommand();
            case "demo" -> new DemoCommand();
            case HELP -> new HelpCommand();
            default -> throw new IllegalArgumentException(name);
        };
    }

    /// Returns a placeholder that has only the description of a command, for the list in the help.
    private static CommandSpec summary(String name) {
        Command command = Objects.requireNonNull(type(name).getAnnotation(Command.class));
        CommandSpec summary = CommandSpec.create();
        summary.usageMessage().description(command.description());
        return summary;
    }

    private static Class<?> type(String name) {
        return switch (name) {
            case "nbd" -> NbdCommand.class;
            case "info" -> InfoCommand.class;
            case "copy" -> CopyCommand.class;
            case "img" -> ImgCommand.class;
            case "io" -> IoCommand.class;
            case "daemon" -> DaemonCommand.class;
            case "ctl" -> CtlCommand.class;
            case "status" -> HostStatusCommand.class;
            case "monitor" -> MonitorCommand.class;
            case "top" -> TopCommand.class;
            case "backup" -> BackupCommand.class;
            case "cluster" -> ClusterCommand.class;
            case "volume" -> VolumeCommand.class;
            case "snapshot" -> SnapshotCommand.class;
            case "guest" -> GuestCommand.class;
            case "csi" -> CsiCommand.class;
            case "mount" -> MountCommands.Mount.class;
            case "unmount" -> MountCommands.Unmount.class;
            case "map" -> MountCommands.MapDevice.class;
            case "unmap" -> MountCommands.Unmap.class;
            case "disk" -> DiskCommand.class;
            case "quorum" -> QuorumCommand.class;
            case "colo" -> ColoCommand.class;
            case "vm" -> VmCommand.class;
            case "hub" -> HubCommand.class;
            case "agent" -> AgentCommand.class;
            case "demo" -> DemoCommand.class;
            case HELP -> HelpCommand.class;
            default -> throw new IllegalArgumentException(name);
        };
    }

    /// Adds the options that all commands share, recursively.
    private static void configure(CommandLine commandLine) {
        CommandSpec spec = commandLine.getCommandSpec();
        if (DROP_IN_COMMANDS.contains(spec.name())) {
            // As in QEMU's and libnbd's tools, the last occurrence of an option takes effect.
            commandLine.setOverwrittenOptionsAllowed(true);
        }
        CommandSpec parent = spec.parent();
        if (parent != null && EarlyEnd.isServer(parent.parent() == null ? spec.name() : parent.name(), spec.name())) {
            OptionFile.addTo(spec);
        }
        if (parent != null
                && (parent.name().equals("img")
                        || (parent.name().equals("volume")
                                && List.of("create", "restore-blocks").contains(spec.name()))
                        || List.of("nbd", "io", "daemon", STORAGE_DAEMON, "import")
                                .contains(spec.name()))) {
            spec.addOption(OptionSpec.builder(ALLOW_URL)
                    .paramLabel("URL")
                    .type(String[].class)
                    .description("Let images refer to this file or directory on a web server, as to a backing file.")
                    .build());
            spec.addOption(OptionSpec.builder(ALLOW_PATH)
                    .paramLabel("PATH")
                    .type(String[].class)
                    .description("Let images name this file or directory outside their own. Also takes a name such"
                            + " as nbd://HOST/EXPORT, a protocol such as rbd:, or 'any'.")
                    .build());
        }
        if (parent != null && readsDisks(parent.name(), spec.name())) {
            spec.addOption(OptionSpec.builder(NamedImage.ALLOW_OUTDATED)
                    .arity("0")
                    .description("Read an image although its disk has moved to another.")
                    .build());
        }
        spec.mixinStandardHelpOptions(true);
        spec.versionProvider(new Version());
        spec.usageMessage().sortOptions(false).parameterListHeading("%n").commandListHeading("%nCommands:%n");
        if (spec.positionalParameters().isEmpty()) {
            spec.usageMessage().optionListHeading("%n");
        }
        spec.addOption(OptionSpec.builder("-v", VERBOSE)
                .arity("0")
                .type(boolean[].class)
                .description("Log more to standard error; repeat for debug output. The environment"
                        + " variable LOCKSTEP_LOG (off, error, warn, info, debug, trace) takes precedence.")
                .build());
        // A command with an alias is listed under both names.
        commandLine.getSubcommands().values().stream().distinct().forEach(Main::configure);
    }

    private static int run(ParseResult parsed) {
        ParseResult last = parsed;
        int verbosity = verbosity(parsed);
        while (last.hasSubcommand() && !last.isUsageHelpRequested()) {
            last = last.subcommand();
            verbosity += verbosity(last);
        }
        if (last.isUsageHelpRequested()) {
            System.out.print(CalledAs.PROCESS.help(last.commandSpec().commandLine()));
            return 0;
        }
        try {
            String help = OptionHelp.requested(last);
            if (help != null) {
                System.out.print(help);
                return 0;
            }
            Log.configure(verbosity);
            NamedImage.allowOutdated(last.hasMatchedOption(NamedImage.ALLOW_OUTDATED));
            NamePolicy.allow(
                    List.of(last.matchedOptionValue(ALLOW_URL, new String[0])),
                    List.of(last.matchedOptionValue(ALLOW_PATH, new String[0])));
        } catch (UsageError | BlockException e) {
            return Failure.ofRunning(e, last.commandSpec().commandLine(), last);
        }
        if (parsed.hasSubcommand()
                && omitsMappingLogs(parsed.subcommand().commandSpec().name())) {
            return ScopedValue.where(MappingLog.OMITTED, true).call(() -> new RunLast().execute(parsed));
        }
        return new RunLast().execute(parsed);
    }

    /// `img` and `copy` acknowledge nothing before they end. QEMU's tests examine what a killed qemu-io has left.
    private static boolean omitsMappingLogs(String command) {
        return command.equals("img") || command.equals("copy") || (command.equals("io") && QemuLink.isUsed());
    }

    /// Whether a command reads the data of an image that the user names.
    private static boolean readsDisks(String group, String command) {
        return switch (group) {
            case "img" -> List.of("convert", "dd", "compare", "bench").contains(command);
            case "volume" -> command.equals("create");
            default ->
                List.of("nbd", "io", "copy", "daemon", STORAGE_DAEMON, "import").contains(command);
        };
    }

    private static int verbosity(ParseResult parsed) {
        boolean[] none = {};
        return parsed.matchedOptionValue(VERBOSE, none).length;
    }
}
