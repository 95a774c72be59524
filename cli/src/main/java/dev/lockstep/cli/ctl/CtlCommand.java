package dev.lockstep.cli.ctl;

import dev.lockstep.block.open.Options;
import dev.lockstep.cli.common.AnswerTable;
import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.Spelling;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.control.TextArguments;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.CommandType;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.Parameter;
import dev.lockstep.qmp.QmpClient;
import java.io.IOException;
import java.io.InputStream;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// `lockstep ctl`.
@Command(
        name = "ctl",
        description = {
            "Run a QMP command on a Lockstep server or on QEMU, or follow its events.",
            "",
            "Arguments are KEY=VALUE, with dotted keys for nested values, or one JSON object. Without"
                    + " COMMAND, the available commands are listed. With --help-args, the"
                    + " command's arguments are listed.",
            "",
            "'job watch [JOB]' shows a job's progress, rate and time left until the job ends"
                    + " or waits for a command. The exit status is 1 if the job fails or is cancelled."
                    + " job-complete, job-finalize and block-job-cancel of a ready job wait for the result too.",
            "",
            "'events' prints the server's events as they occur, one per line, until Ctrl-C. The exit"
                    + " status is 1 if the connection is lost without a SHUTDOWN event."
        },
        footer = {
            "",
            "Examples:",
            "  export LOCKSTEP_MONITOR=unix:qmp.sock",
            "  lockstep ctl blockdev-add driver=file node-name=disk filename=disk.raw",
            "  lockstep ctl query-named-block-nodes",
            "  lockstep ctl block_resize --help-args",
            "  lockstep ctl job watch",
            "  lockstep ctl events --recent"
        })
public final class CtlCommand implements Callable<Integer> {
    private static final Duration ANSWER_TIMEOUT = Duration.ofMinutes(5);

    @Mixin
    private MonitorOption monitor = new MonitorOption();

    @Option(names = "--json", description = "Print the result or the events as JSON.")
    private boolean json;

    @Option(names = "--recent", description = "With 'events': first print the server's last 256 events.")
    private boolean recent;

    @Option(
            names = {"-n", "--count"},
            paramLabel = "N",
            description = "With 'events': exit after N events.")
    private @Nullable Integer count;

    @Option(names = "--help-args", description = "List the command's arguments instead of running it.")
    private boolean explain;

    @Option(
            names = "--completion",
            description = "Print a bash completion script for commands and arguments:"
                    + " eval \"$(lockstep ctl --completion)\".")
    private boolean completion;

    @Parameters(index = "0", arity = "0..1", paramLabel = "COMMAND", description = "A QMP command, 'events' or 'job'.")
    private @Nullable String command;

    @Parameters(index = "1..*", paramLabel = "KEY=VALUE", description = "Its arguments, or one JSON object.")
    private List<String> arguments = new ArrayList<>();

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (completion) {
            printCompletion();
            return 0;
        }
        if ("events".equals(command)) {
            followEvents();
            return 0;
        }
        if (recent || count != null) {
            throw new UsageError("--recent and --count apply only to 'lockstep ctl events'");
        }
        JobWatch watch = new JobWatch();
        try (QmpClient client = monitor.connect(MonitorOption.CONNECT_TIMEOUT, watch)) {
            if ("job".equals(command)) {
                watch.run(client, watched());
                return 0;
            }
            Map<String, CommandType> commands =
                    CommandType.ofSchema(client.execute("query-qmp-schema", Json.object(), ANSWER_TIMEOUT));
            if (command == null) {
                commands.values().forEach(each -> System.out.println(usage(each)));
                return 0;
            }
            CommandType type = commands.get(command);
            if (type == null) {
                String hint = Spelling.nearest(command, commands.keySet())
                        .map(" (did you mean '%s'?)"::formatted)
                        .orElse("");
                throw new UsageError(
                        "there is no command '%s' at %s%s: run 'lockstep ctl' without a command to list them"
                                .formatted(command, monitor.address(), hint));
            }
            if (explain) {
                System.out.println(usage(type));
                return 0;
            }
            JsonNode answer = watch.execute(client, command, arguments(type));
            String text = json ? Json.text(answer) : AnswerTable.of(answer);
            if (!text.isEmpty()) {
                System.out.println(text);
            }
            return 0;
        }
    }

    private void followEvents() throws IOException, InterruptedException {
        if (!arguments.isEmpty()) {
            throw new UsageError("'events' takes no arguments, but got '%s'".formatted(arguments.getFirst()));
        }
        if (count != null && count < 1) {
            throw new UsageError("--count must be at least 1");
        }
        EventStream events = new EventStream(System.out, json);
        try (QmpClient client = monitor.connect(MonitorOption.CONNECT_TIMEOUT, events)) {
            events.follow(client, recent, count == null ? Long.MAX_VALUE : count);
        }
    }

    /// Returns the job ID of `job watch [JOB]`, or null if none is given.
    private @Nullable String watched() {
        if (arguments.isEmpty() || arguments.size() > 2 || !arguments.getFirst().equals("watch")) {
            throw new UsageError("expected 'job watch' or 'job watch JOB'. To list the jobs, use 'query-jobs'");
        }
        return arguments.size() == 1 ? null : arguments.get(1);
    }

    private static void printCompletion() throws IOException {
        try (InputStream script = CtlCommand.class.getResourceAsStream("ctl-completion.bash")) {
            long _ = Objects.requireNonNull(script).transferTo(System.out);
        }
    }

    private ObjectNode arguments(CommandType type) {
        try {
            if (arguments.size() == 1 && arguments.getFirst().startsWith("{")) {
                return (ObjectNode) JsonOptions.json(JsonOptions.parse(arguments.getFirst()));
            }
            Options typed = Options.EMPTY;
            for (String argument : arguments) {
                int equals = argument.indexOf('=');
                if (equals < 1) {
                    throw new IllegalArgumentException("invalid argument '%s': expected KEY=VALUE".formatted(argument));
                }
                typed = typed.with(argument.substring(0, equals), argument.substring(equals + 1));
            }
            return TextArguments.of(type.arguments(), typed);
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    /// Returns a synopsis such as `block-export-del id=str [mode=safe|hard]`.
    private static String usage(CommandType type) {
        String arguments =
                type.arguments().members().stream().map(CtlCommand::usage).collect(Collectors.joining(" "));
        String more = type.arguments().open() ? " ..." : "";
        return "%s %s%s".formatted(type.name(), arguments, more).stripTrailing();
    }

    private static String usage(Parameter parameter) {
        String text = parameter.name() + "=" + parameter.type().words();
        return parameter.optional() ? "[%s]".formatted(text) : text;
    }
}
