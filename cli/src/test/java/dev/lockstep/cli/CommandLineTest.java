package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertDoesNotThrow;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cli.common.Converters;
import dev.lockstep.cli.img.ImgCommand;
import dev.lockstep.cli.vm.VmCommand;
import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.Role;
import dev.lockstep.colo.node.NodeOptions;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import picocli.CommandLine;

class CommandLineTest {
    @Test
    void every_command_has_help_with_its_purpose_options_and_an_example() {
        List<CommandLine> commands = new ArrayList<>();
        collect(Main.commandLine(), commands);
        assertTrue(commands.size() > 12, () -> commands.size() + " commands");
        for (CommandLine command : commands) {
            String help = command.getUsageMessage(CommandLine.Help.Ansi.OFF);
            String name = command.getCommandSpec().qualifiedName();
            assertTrue(help.startsWith("Usage: " + name), help);
            assertTrue(help.contains("--help"), help);
            assertTrue(help.contains("--version"), help);
            assertTrue(help.contains("Example") || help.contains("A pair by hand"), help);
            command.getCommandSpec().options().forEach(option -> assertTrue(option.description().length > 0, name));
        }
    }

    @Test
    void the_help_lists_each_command_once_under_its_task() {
        CommandLine program = Main.commandLine();
        String help = program.getUsageMessage(CommandLine.Help.Ansi.OFF);
        assertEquals(
                List.of("nbd", "daemon", "quorum", "colo"),
                CommandGroups.commands().subList(0, 4));
        assertTrue(help.contains("\nRun a cluster of three or more hosts:\n  cluster "), help);
        for (String name : program.getSubcommands().keySet()) {
            assertEquals(
                    1,
                    help.lines()
                            .filter(line -> line.startsWith("  " + name + " "))
                            .count(),
                    name);
        }
    }

    @Test
    void the_help_from_summaries_equals_that_of_the_complete_tree() {
        CommandLine complete = Main.commandLine();
        assertEquals(complete.getUsageMessage(), Main.commandLine("--help").getUsageMessage());
        complete.getSubcommands().forEach((name, command) -> {
            CommandLine program = Main.commandLine("help", name);
            CommandLine named = Objects.requireNonNull(program.getSubcommands().get(name));
            assertEquals(command.getUsageMessage(), named.getUsageMessage());
        });
    }

    @Test
    void help_and_version_build_no_command() {
        for (String option : List.of("--help", "--version")) {
            for (CommandLine command : Main.commandLine(option).getSubcommands().values()) {
                assertEquals(List.of(), command.getCommandSpec().options(), command.getCommandName());
            }
        }
    }

    @Test
    void the_example_services_parse() throws IOException {
        try (Stream<Path> files = Files.list(Path.of("../packaging/examples"))) {
            for (Path file :
                    files.filter(file -> file.toString().endsWith(".conf")).toList()) {
                parse(Files.readString(file).replaceAll("(?m)^#.*$", "").strip().replaceAll("^COMMAND=\"|\"$", ""));
            }
        }
    }

    /// With qemu-nbd's default of one client, `lockstep info` would wait for as long as a guest is connected.
    @Test
    void the_examples_of_a_persistent_server_admit_several_clients() throws IOException {
        List<CommandLine> commands = new ArrayList<>();
        collect(Main.commandLine(), commands);
        List<String> lines = new ArrayList<>();
        commands.forEach(
                it -> lines.addAll(List.of(it.getCommandSpec().usageMessage().footer())));
        for (String directory : List.of("../packaging/examples", "../docs")) {
            try (Stream<Path> files = Files.list(Path.of(directory))) {
                for (Path file : files.filter(it -> it.toString().matches(".*\\.(conf|md)"))
                        .toList()) {
                    lines.addAll(Files.readAllLines(file));
                }
            }
        }
        lines.removeIf(line -> !line.matches("(COMMAND=\"| *lockstep )nbd( .*)? -t .*"));
        assertTrue(lines.size() > 10, lines::toString);
        assertAll(lines.stream().map(line -> () -> assertTrue(line.contains(" -e "), line)));
    }

    /// Text after three spaces is a comment. Brackets enclose the command line of another program.
    @Test
    void the_examples_in_the_help_parse() {
        List<CommandLine> commands = new ArrayList<>();
        collect(Main.commandLine(), commands);
        Pattern example = Pattern.compile("(?m)^  lockstep (.*?)(?: {3}| [|>&;]+ |$)");
        List<String> examples = commands.stream()
                .map(command -> command.getCommandSpec().usageMessage().footer())
                .map(lines -> String.join("\n", lines).replaceAll("\\\\\n +", ""))
                .flatMap(text -> example.matcher(text).results())
                .map(found -> found.group(1))
                .filter(command -> !command.contains("[ "))
                .toList();
        assertTrue(examples.size() > 30, examples::toString);
        assertAll(examples.stream().map(each -> () -> parse(each)));
    }

    /// Fails if there is no such command, or it has no such option.
    private static void parse(String command) {
        String[] words = VmCommand.withDefaultCommand(Pattern.compile("'([^']*)'|[^\\s\\\\]+")
                .matcher(command.replace("--config /etc/lockstep/", "--config ../packaging/examples/"))
                .results()
                .map(word -> word.group().replace("'", ""))
                .toArray(String[]::new));
        CommandLine program = Main.commandLine(words);
        assertDoesNotThrow(() -> program.parseArgs(Main.expand(program, words)), command);
    }

    @Test
    void a_negative_size_is_not_parsed_as_an_option() {
        assertArrayEquals(
                new String[] {"img", "resize", "--shrink", "a", "--", "-4M"},
                ImgCommand.separated("img", "resize", "--shrink", "a", "-4M"));
        for (String untouched : List.of("img resize a -- -4M", "img resize a +4M", "img info a -4M", "img resize")) {
            String[] arguments = untouched.split(" ");
            assertArrayEquals(arguments, ImgCommand.separated(arguments));
        }
    }

    @Test
    void seconds_may_have_a_fraction() {
        assertEquals(Duration.ofMillis(500), Converters.seconds("0.5"));
        assertEquals(Duration.ofSeconds(30), Converters.seconds("30"));
        assertEquals(Duration.ofSeconds(30), Converters.seconds("30s"));
        for (String wrong : List.of("", "-1", "1e3", "NaN")) {
            assertThrows(IllegalArgumentException.class, () -> Converters.seconds(wrong), wrong);
        }
    }

    @Test
    void names_of_pairs_are_short_and_plain() {
        for (String good : List.of("a", "vm1", "A.b_c-d", "x".repeat(31))) {
            assertDoesNotThrow(() -> node(good, "127.0.0.1:1", false));
        }
        for (String bad : List.of("", "1vm", "a/b", "a b", "x".repeat(32), "\u00e4")) {
            assertThrows(IllegalArgumentException.class, () -> node(bad, "127.0.0.1:1", false));
        }
    }

    @Test
    void a_public_address_without_tls_requires_insecure() {
        for (String open : List.of("0.0.0.0:1", "[::]:1", "192.0.2.1:1")) {
            IllegalArgumentException refused =
                    assertThrows(IllegalArgumentException.class, () -> node("vm1", open, false));
            assertTrue(refused.toString().contains("--insecure"), refused::toString);
            assertDoesNotThrow(() -> node("vm1", open, true));
        }
        for (String local : List.of("127.0.0.1:1", "[::1]:1", "localhost:1", "unix:/run/x")) {
            assertDoesNotThrow(() -> node("vm1", local, false));
        }
    }

    @Test
    void the_name_of_the_pair_is_the_export_of_the_secondary() {
        NodeOptions.Builder options = NodeOptions.builder("vm2", Disks.lone(Path.of("P.raw"), "raw"))
                .role(Role.PRIMARY)
                .peer(NbdUri.parse("nbd://127.0.0.1:1/vm1"), Address.parse("127.0.0.1:2"))
                .export(Address.parse("unix:/run/p"))
                .monitor(Address.parse("unix:/run/x"));
        IllegalArgumentException refused = assertThrows(IllegalArgumentException.class, options::build);
        assertTrue(refused.toString().contains("'vm1'"), refused::toString);
    }

    private static void collect(CommandLine command, List<CommandLine> all) {
        all.add(command);
        command.getSubcommands().values().forEach(sub -> collect(sub, all));
    }

    private static NodeOptions node(String name, String monitor, boolean insecure) {
        return NodeOptions.builder(name, Disks.lone(Path.of("A.raw"), "raw"))
                .mode(Mode.SYNC)
                .export(Address.parse("unix:/run/a.nbd"))
                .listen(Address.parse("127.0.0.1:2"))
                .monitor(Address.parse(monitor))
                .peer(Address.parse("127.0.0.1:3"), Address.parse("127.0.0.1:4"))
                .insecure(insecure)
                .build();
    }
}
