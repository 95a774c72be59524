package dev.lockstep.cli.quorum;

import dev.lockstep.backup.Interruption;
import dev.lockstep.cli.common.CommandGroup;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep quorum` and its subcommands.
@Command(
        name = "quorum",
        description = {
            "Show the state of a quorum's copies, verify them, and replace one.",
            "",
            "A quorum serves several copies of a disk, its children, as one. Every command that opens an image accepts"
                    + " the name quorum:THRESHOLD/TOTAL[,OPTION...]:CHILD:..., where a child is a file, a block device"
                    + " or an NBD URI. The quorum resynchronises a child that returns, and repairs data that fails its"
                    + " checksum. The options are read-pattern=quorum or fifo, state=PATH, io-timeout=SECONDS, and"
                    + " repair, which also overwrites outvoted data that has no checksum.",
            "",
            "The commands below take the monitor of a running server, or the name of a quorum that is not in use."
        },
        subcommands = {QuorumCommand.Status.class, QuorumCommand.Verify.class, QuorumCommand.Replace.class, AddCommand.class, RemoveCommand.class, ResizeCommand.class},
        footer = {
            "",
            "Examples:",
            "  lockstep img create -f raw quorum:2/3:a.raw:b.raw:c.raw 20G",
            "  lockstep nbd -f raw -t -e 0 --monitor unix:qmp.sock quorum:2/3:a.raw:b.raw:c.raw",
            "  lockstep quorum status --monitor unix:qmp.sock",
            "  lockstep quorum replace --monitor unix:qmp.sock b.raw d.raw"
        })
public final class QuorumCommand extends CommandGroup {
    private static final String NAME_HELP = "The name of a quorum that is not in use. Omit it for a running server.";
    private static final String EXIT_HELP =
            "Exit status: 0 if all children are healthy; 2 if the quorum needs attention; 1 if the command failed.";

    /// `lockstep quorum status`.
    @Command(
            name = "status",
            description = {"Show each child's state, without comparing or changing data.", "", EXIT_HELP},
            footer = {
                "",
                "Examples:",
                "  lockstep quorum status --monitor unix:qmp.sock",
                "  lockstep quorum status quorum:2/3:a.raw:b.raw:c.raw"
            })
    static final class Status implements Callable<Integer> {
        @Mixin
        private QuorumArguments arguments = new QuorumArguments();

        @Parameters(arity = "0..1", paramLabel = "QUORUM", description = NAME_HELP)
        private @Nullable String name;

        @Override
        public Integer call() throws IOException, InterruptedException {
            try (QuorumSession session = arguments.open(name, true, null)) {
                ArrayNode quorums = session.quorums();
                System.out.println(
                        arguments.isJson()
                                ? Json.text(quorums)
                                : quorums.valueStream().map(QuorumText::status).collect(Collectors.joining("\n\n")));
                return exitStatus(quorums.valueStream().allMatch(QuorumCommand::isHealthy));
            }
        }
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
                "  lockstep quorum verify --monitor unix:qmp.sock --repair",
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
                "Clients continue meanwhile. Ctrl-C cancels the copy and keeps the old child. The quorum's state records"
                        + " NEW, so the start command need not change on this host.",
                "",
                "If the server stops during the copy, it continues at its next start. Repeat the command to wait for"
                        + " that. If NEW has failed meanwhile, name another one."
            },
            footer = {
                "",
                "Examples:",
                "  lockstep quorum replace --monitor unix:qmp.sock b.raw nbd://host/b",
                "  lockstep quorum replace quorum:2/3:a.raw:b.raw:c.raw b.raw d.raw"
            })
    static final class Replace implements Callable<Integer> {
        @Option(names = "--force", description = "Overwrite NEW although it contains data.")
        private boolean force;

        @Mixin
        private QuorumArguments arguments = new QuorumArguments();

        @Parameters(
                arity = "2..3",
                paramLabel = "[QUORUM] OLD NEW",
                hideParamSyntax = true,
                description = "The name of the quorum, unless a server is using it; the child to remove; and the new"
                        + " file, block device, NBD URI or json: name. A missing file is created, in the format of OLD."
                        + " NEW may equal OLD.")
        private List<String> operands = List.of();

        @Override
        public Integer call() throws IOException, InterruptedException {
            if (operands.size() > 3) {
                throw new UsageError("too many arguments: write [QUORUM] OLD NEW");
            }
            String old = operands.get(operands.size() - 2);
            String next = operands.getLast();
            try (Interruption _ = new Interruption();
                    QuorumSession session =
                            arguments.open(operands.size() == 3 ? operands.getFirst() : null, false, null)) {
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

    private static boolean isHealthy(JsonNode quorum) {
        return quorum.path("healthy").asBoolean();
    }

    private static int exitStatus(boolean healthy) {
        return healthy ? 0 : 2;
    }
}
