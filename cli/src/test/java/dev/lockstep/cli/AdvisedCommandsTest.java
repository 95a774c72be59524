package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Checkout;
import dev.lockstep.block.Slow;
import dev.lockstep.cli.vm.VmCommand;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import picocli.CommandLine;

/// Checks the commands and options in the product's messages, help texts and scripts against the command tree.
@Slow
class AdvisedCommandsTest {
    private static final Path ROOT = Path.of("..");
    private static final CommandLine PROGRAM = Main.commandLine("generate-completion");

    /// A comment, a character, a text block (group 1), or string literals that are joined with `+` (group 2).
    private static final Pattern TOKEN =
            Pattern.compile("//.*|'\\\\?.'|\"\"\"((?s:.*?))\"\"\"|\"((?:[^\"\\\\]++|\\\\.|\"\\s*\\+\\s*\")*+)\"");

    /// A quotation, whose end may be in another literal; an example in a help text; or arguments for another message.
    private static final Pattern QUOTATION = Pattern.compile(
            "`[^`]*`?|'lockstep [^']*'?|^ +lockstep( \\S+)+|^(colo|volume|guest|snapshot) [a-z-]+ (%s )?--.*",
            Pattern.MULTILINE);

    private static final Pattern OPTION = Pattern.compile("(?<![\\w-])--[a-z][a-z0-9-]*+(?!%)");

    /// The commands to which the options in a module's messages belong, if that is not any command.
    private static final Map<String, List<String>> COMMANDS_OF_MODULES = Map.of(
            "recovery/backup",
            List.of("backup"),
            "cluster/service",
            List.of("cluster", "volume", "snapshot", "guest", "backup"),
            "colo/pair",
            List.of("colo", "vm", "volume"),
            "colo/vm",
            List.of("colo", "vm"),
            "recovery/hub",
            List.of("hub", "agent"));

    /// Options of other programs, by the file that names them outside backquotes.
    private static final Map<String, Set<String>> FOREIGN_OPTIONS = Map.of(
            "FileSystem.java",
            Set.of("--unfreeze"),
            "ServiceFiles.java",
            Set.of("--now"),
            "InstanceXml.java",
            Set.of("--eject"),
            "LeaderLoop.java",
            Set.of("--add-opens"),
            "SystemServices.java",
            Set.of("--create"));

    /// A command's heading in `docs/qmp.md`, or the first cell of a row in its table of QEMU's commands.
    private static final Pattern DOCUMENTED_COMMANDS = Pattern.compile("(?m)^(### \\S+$|\\| `[^|]+)");

    /// A monitor command that is advised through `lockstep ctl`.
    private static final Pattern MONITOR_COMMAND =
            Pattern.compile("lockstep ctl (?:--monitor \\S+ )?([a-z]+[-_][a-z_-]+)");

    @Test
    void each_command_that_the_status_advises_exists_with_its_options() {
        Set<Action> forced = Set.of(Action.RECOVER_CLUSTER, Action.RECOVER_VOLUME, Action.REMOVE_HOST);
        for (Action action : Action.values()) {
            String text = Advice.to(action)
                    .onHost("a")
                    .onVolume("vm1")
                    .onItem("backup")
                    .withForce(forced.contains(action))
                    .command();
            assertEquals(List.of(), unknownCommands(text));
        }
    }

    @Test
    void each_command_and_option_in_a_message_exists() throws IOException {
        Set<String> unknown = new TreeSet<>();
        int commands = 0;
        // QmpDocumentTest keeps this page equal to the declarations.
        List<String> monitorCommands = DOCUMENTED_COMMANDS
                .matcher(Files.readString(ROOT.resolve("docs/qmp.md")))
                .results()
                .flatMap(found -> Stream.of(found.group().split("[#|`, ]+", -1)))
                .toList();
        for (Path file : productFiles()) {
            String name = file.getFileName().toString();
            boolean isJava = name.endsWith(".java");
            for (String text : isJava ? literals(Files.readString(file)) : Files.readAllLines(file)) {
                commands += text.contains("`lockstep ") ? 1 : 0;
                unknownCommands(text).forEach(it -> unknown.add(name + ": " + it));
                MONITOR_COMMAND
                        .matcher(text)
                        .results()
                        .filter(it -> !monitorCommands.contains(it.group(1)))
                        .forEach(it -> unknown.add(name + ": " + it.group()));
                if (isJava) {
                    unknownOptions(file.subpath(1, 3).toString(), text).stream()
                            .filter(it -> !FOREIGN_OPTIONS
                                    .getOrDefault(name, Set.of())
                                    .contains(it))
                            .forEach(it -> unknown.add("%s: %s in \"%s\"".formatted(name, it, text)));
                }
            }
        }
        assertEquals("", String.join("\n", unknown));
        assertTrue(commands > 200, "the messages were not found");
    }

    @Test
    void no_message_puts_its_own_quotes_around_a_word_of_a_command() throws IOException {
        Pattern quotedByHand = Pattern.compile("(lockstep [a-z][^`.;:]*|--[a-z-]+ )'%(\\d\\$)?s'(`|$)");
        List<String> found = new ArrayList<>();
        for (Path file : productFiles()) {
            if (file.toString().endsWith(".java")) {
                literals(Files.readString(file)).stream()
                        .filter(quotedByHand.asPredicate())
                        .forEach(found::add);
            }
        }
        assertEquals(List.of(), found, "use ShellWords.quoted");
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "\"run `lockstep volumes list`\"",
                "\"run `lockstep snapshot\"\n + \" schedule run`\"",
                "\"run `volume delete %s --cancel`\"",
                "\"run `lockstep %s schedule pause`\"",
                "'\"' + \"pass --resync-rate\""
            })
    void wrong_advice_is_found(String source) {
        String text = literals(source).getFirst();
        assertEquals(
                1,
                unknownCommands(text).size()
                        + unknownOptions("cluster/service", text).size());
    }

    private static List<Path> productFiles() throws IOException {
        List<Path> found = new ArrayList<>();
        List<Path> directories = new ArrayList<>(List.of(ROOT.resolve("packaging")));
        Checkout.modules().forEach(it -> directories.add(ROOT.resolve(it, "src/main")));
        for (Path directory : directories.stream().filter(Files::isDirectory).toList()) {
            try (Stream<Path> files = Files.walk(directory)) {
                files.filter(Files::isRegularFile).forEach(found::add);
            }
        }
        return found;
    }

    private static List<String> literals(String source) {
        return TOKEN.matcher(source)
                .results()
                .flatMap(it -> Stream.ofNullable(it.group(1) == null ? it.group(2) : it.group(1)))
                .filter(it -> it.contains(" "))
                .map(it ->
                        it.contains("\n") ? it.replaceAll("\"\\s*\\+\\s*\"|\\\\\n *", "") : it.replace("\" + \"", ""))
                .toList();
    }

    private static List<String> unknownCommands(String text) {
        List<String> unknown = new ArrayList<>();
        for (MatchResult quotation : QUOTATION.matcher(text).results().toList()) {
            List<String> words = Stream.of(quotation
                            .group()
                            .replaceAll(" '[^']*'|[`']", "")
                            .strip()
                            .split("\\s+", -1))
                    .takeWhile(it -> !Set.of("--", "|", "&&", "[").contains(it))
                    .toList();
            int program = words.indexOf("lockstep");
            boolean isAbbreviated = words.size() > 1 && PROGRAM.getSubcommands().containsKey(words.getFirst());
            if ((program >= 0 || isAbbreviated)
                    && !accepts(
                            PROGRAM,
                            List.of(VmCommand.withDefaultCommand(
                                    words.subList(program + 1, words.size()).toArray(String[]::new))))) {
                unknown.add(quotation.group());
            }
        }
        return unknown;
    }

    /// Whether words name a subcommand and only its options. A placeholder stands for any subcommand.
    private static boolean accepts(CommandLine command, List<String> words) {
        Map<String, CommandLine> below = command.getSubcommands();
        if (below.isEmpty() || words.isEmpty() || words.getFirst().startsWith("-")) {
            return words.stream()
                    .map(it -> it.split("=", -1)[0])
                    .filter(it -> it.matches("--[a-z0-9-]+|-[a-zA-Z]"))
                    .allMatch(command.getCommandSpec().optionsMap()::containsKey);
        }
        String name = words.getFirst().replaceAll("%(\\d+\\$)?s|^[A-Z]+$|\\$.*", "*");
        return below.entrySet().stream()
                .filter(it -> name.contains("*")
                        ? it.getKey().startsWith(name.substring(0, name.indexOf('*')))
                        : it.getKey().equals(name))
                .filter(it -> !name.equals("*")
                        || words.size() == 1
                        || !words.get(1).matches("[a-z]+")
                        || !it.getValue().getSubcommands().isEmpty())
                .anyMatch(it -> accepts(it.getValue(), words.subList(1, words.size())));
    }

    /// Returns the options that a text names without a command, and that none of the module's commands has.
    private static List<String> unknownOptions(String module, String text) {
        List<CommandLine> commands = PROGRAM.getSubcommands().values().stream()
                .filter(it -> !COMMANDS_OF_MODULES.containsKey(module)
                        || COMMANDS_OF_MODULES.get(module).contains(it.getCommandName()))
                .toList();
        String prose = QUOTATION.matcher(text).replaceAll(it -> it.group().startsWith("`--") ? "$0" : "");
        return OPTION.matcher(prose)
                .results()
                .map(MatchResult::group)
                .filter(option -> commands.stream().noneMatch(it -> hasOption(it, option)))
                .toList();
    }

    /// `--keep` also stands for the options that begin with `--keep-`.
    private static boolean hasOption(CommandLine command, String option) {
        return command.getCommandSpec().negatedOptionsMap().containsKey(option)
                || command.getCommandSpec().optionsMap().keySet().stream()
                        .anyMatch(it -> it.equals(option) || (option.equals("--keep") && it.startsWith("--keep-")))
                || command.getSubcommands().values().stream().anyMatch(it -> hasOption(it, option));
    }
}
