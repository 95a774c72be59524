package dev.lockstep.cli.quorum;

import dev.lockstep.backup.Interruption;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.mount.MountCommands;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep quorum` and its subcommands.
@Command(
        name = "quorum",
        description = {
            "Create, serve and repair a quorum, which keeps several copies of a disk.",
            "",
            "The copies are its children: files and block devices on one or several hosts, or NBD exports. The quorum"
                    + " resynchronises a child that returns, and repairs data that fails its checksum. The commands below"
                    + " take its name, on any of its hosts.",
            "",
            "A quorum can also be used without a name and a service. Every command that opens an image accepts"
                    + " quorum:THRESHOLD/TOTAL[,OPTION...]:CHILD:... The options are read-pattern=quorum or fifo,"
                    + " state=PATH, io-timeout=SECONDS, and repair, which also overwrites outvoted data that has no"
                    + " checksum. The commands below then take that text, or the monitor of the server that uses it."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep quorum create data /mnt/a/data.raw /mnt/b/data.raw --size 100G",
            "  lockstep quorum status data",
            "  lockstep quorum replace data /mnt/b/data.raw /mnt/c/data.raw",
            "  lockstep nbd -f raw -t -e 0 --monitor unix:qmp.sock quorum:2/3:a.raw:b.raw:c.raw"
        })
public final class QuorumCommand extends CommandGroup {
    static final String NAME_HELP =
            "The name of a quorum of this host, or quorum:... for one that is not in use. Omit it with --monitor or --config.";
    static final String EXIT_HELP =
            "Exit status: 0 if all children are healthy; 2 if the quorum needs attention; 1 if the command failed.";

    /// In the order of the help.
    private static final List<Class<?>> COMMANDS = List.of(
            CreateCommand.class,
            JoinCommand.class,
            ServeCommand.class,
            StatusCommand.class,
            Verify.class,
            Replace.class,
            AddCommand.class,
            RemoveCommand.class,
            ResizeCommand.class,
            TakeoverCommand.class,
            MountCommands.Mount.class,
            MountCommands.Unmount.class,
            MountCommands.MapDevice.class,
            MountCommands.Unmap.class);

    /// Builds the command. Building subcommands is slow, so if `name` is one of them, only that one is added.
    public static CommandLine commandLine(String name) {
        List<Class<?>> named = COMMANDS.stream()
                .filter(it -> it.getAnnotation(Command.class).name().equals(name))
                .toList();
        CommandLine commandLine = new CommandLine(new QuorumCommand());
        (named.isEmpty() ? COMMANDS : named).forEach(commandLine::addSubcommand);
        return commandLine;
    }

    /// `lockstep quorum verify`.
    @Command(
            name = "verify",
            description = {
                "Compare all data of the children, and optionally repair it.",
                "",
                "Clients continue meanwhile. Ctrl-C cancels the comparison.",
                "",
                EXIT_HELP
            },
            footer = {
                "",
                "Examples:",
                "  lockstep quorum verify --repair vm1",
                "  lockstep quorum verify --repair --prefer a.raw quorum:2/3:a.raw:b.raw:c.raw"
            })
    static final class Verify implements Callable<Integer> {
        @Option(names = "--repair", description = "Overwrite outdated and outvoted data.")
        private boolean repair;

        @Option(
                names = "--prefer",
                paramLabel = "CHILD",
                description =
                        "With --repair: keep this child's data where no majority decides. The other versions are lost.")
        private @Nullable String prefer;

        @Mixin
        private QuorumArguments arguments = new QuorumArguments();

        @Parameters(arity = "0..1", paramLabel = "QUORUM", description = NAME_HELP)
        private @Nullable String name;

        @Override
        public Integer call() throws IOException, InterruptedException {
            if (prefer != null && !repair) {
                throw new UsageError("--prefer requires --repair");
            }
            try (Interruption _ = new Interruption();
                    QuorumSession session = arguments.open(name, !repair, prefer)) {
                ObjectNode request = Json.object().put("repair", repair).put("raw", arguments.isRaw());
                if (prefer != null) {
                    session.resolveSplitBrain(prefer);
                    request.put("prefer", session.child(prefer));
                }
                JsonNode quorum = session.runJob("quorum-verify", request, !arguments.isJson());
                long undecided =
                        quorum.path("last-verify").path("undecided-bytes").asLong();
                boolean agrees = isHealthy(quorum) && undecided == 0;
                System.out.println(
                        arguments.isJson()
                                ? Json.text(quorum)
                                : QuorumText.status(quorum) + "\n" + QuorumText.verdict(quorum, agrees, undecided));
                return exitStatus(agrees);
            }
        }
    }

    /// `lockstep quorum replace`.
    @Command(
            name = "replace",
            description = {
                "Copy the disk to a new child, and then remove an old one.",
                "",
                "Clients continue meanwhile. Ctrl-C cancels the copy and keeps the old child. The quorum records NEW,"
                        + " so no configuration needs to change. If NEW is on a new host, the command prints how that joins.",
                "",
                "If the server stops during the copy, it continues at its next start. Repeat the command to wait for"
                        + " that. If NEW has failed meanwhile, name another one."
            },
            footer = {
                "",
                "Examples:",
                "  lockstep quorum replace vm1 bravo:/srv/vm1.raw delta:/srv/vm1.raw",
                "  lockstep quorum replace quorum:2/3:a.raw:b.raw:c.raw b.raw d.raw"
            })
    static final class Replace implements Callable<Integer> {
        @Option(names = "--force", description = "Overwrite NEW although it contains data.")
        private boolean force;

        @Mixin
        private QuorumArguments arguments = new QuorumArguments();

        @Parameters(
                arity = "1..*",
                paramLabel = "[QUORUM] OLD NEW",
                hideParamSyntax = true,
                description = "The quorum, unless --monitor or --config selects it; the child to remove; and the new"
                        + " file, block device, HOST:PATH, NBD URI or json: name. A missing file is created, in the format of OLD."
                        + " NEW may equal OLD.")
        private List<String> operands = List.of();

        @Override
        public Integer call() throws IOException, InterruptedException {
            if (operands.size() < 2 || operands.size() > 3) {
                throw new UsageError("name the child to remove and the new one: write [QUORUM] OLD NEW");
            }
            String old = operands.get(operands.size() - 2);
            String next = operands.getLast();
            try (Interruption _ = new Interruption();
                    QuorumSession session =
                            arguments.open(operands.size() == 3 ? operands.getFirst() : null, false, null)) {
                session.prepare(next);
                String child = session.child(old);
                ObjectNode request = Json.object()
                        .put("child", child)
                        .put("target", next.equals(old) ? child : session.path(next))
                        .put("force", force);
                boolean wasReplaced = !session.hasChild(child);
                JsonNode quorum = session.runJob("quorum-replace", request, !arguments.isJson());
                if (arguments.isJson()) {
                    System.out.println(Json.text(quorum));
                    return 0;
                } else if (!isHealthy(quorum)) {
                    System.out.println(QuorumText.status(quorum));
                }
                System.out.println(
                        wasReplaced
                                ? "%s has already been replaced with %s.".formatted(old, next)
                                : "Replaced %s with %s.".formatted(old, next));
                if (quorum.path("state-files").isEmpty() && !next.equals(old)) {
                    System.out.printf("The quorum has no state file, so name %s in its start command.%n", next);
                }
                return 0;
            }
        }
    }

    static boolean isHealthy(JsonNode quorum) {
        return quorum.path("healthy").asBoolean();
    }

    static int exitStatus(boolean healthy) {
        return healthy ? 0 : 2;
    }
}
