package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;
import picocli.CommandLine;
import picocli.CommandLine.Model.OptionSpec;

@Slow
@Isolated("replaces the standard streams")
class GroupedHelpTest {
    private static final List<CommandLine> ALL = tree(Main.commandLine()).toList();

    private static Stream<CommandLine> tree(CommandLine command) {
        return Stream.concat(
                Stream.of(command),
                command.getSubcommands().values().stream().distinct().flatMap(GroupedHelpTest::tree));
    }

    private static List<CommandLine> matching(String commands) {
        return ALL.stream()
                .filter(it -> HelpTopics.applies(commands, it.getCommandSpec().qualifiedName()))
                .toList();
    }

    private static String help(String command) {
        return matching(command).getFirst().getUsageMessage(CommandLine.Help.Ansi.OFF);
    }

    @Test
    void the_topics_name_only_commands_options_and_pages_that_exist() {
        for (HelpTopics.Section section : HelpTopics.SECTIONS) {
            List<CommandLine> commands = matching(section.commands());
            for (String name : section.names()) {
                assertTrue(commands.stream().anyMatch(it -> it.getCommandSpec().findOption(name) != null), name);
            }
        }
        for (HelpTopics.Guide guide : HelpTopics.GUIDES) {
            assertTrue(Files.exists(Path.of("../docs", guide.page() + ".md")), guide.page());
            Stream.of(guide.commands().split(","))
                    .forEach(it -> assertTrue(!matching(it).isEmpty(), it));
        }
    }

    @Test
    void the_guide_of_a_cluster_command_describes_it() throws IOException {
        for (CommandLine command : matching("cluster,volume")) {
            String name = command.getCommandSpec().qualifiedName().substring("lockstep ".length());
            if (!command.getCommandSpec().usageMessage().hidden() && !name.equals("cluster serve")) {
                String page = help(name).replaceFirst("(?s).*\nGuide: ([^,]*),.*", "$1");
                assertTrue(Files.readString(Path.of("..", page)).contains(name), name + " is not in " + page);
            }
        }
    }

    @Test
    void each_option_is_listed_once() {
        for (CommandLine command : ALL) {
            String help = command.getHelp().optionList().replace("[no-]", "");
            for (OptionSpec option : command.getCommandSpec().options()) {
                Pattern row = Pattern.compile("(?m)^ {2,6}(-\\S+, )*" + option.longestName() + "[ ,=\\[\n]");
                assertEquals(
                        option.hidden() ? 0 : 1, row.matcher(help).results().count(), option.longestName() + help);
            }
        }
    }

    @Test
    void a_long_list_has_headings_and_the_guide_is_named() {
        String help = help("colo node");
        assertTrue(help.startsWith("Usage: lockstep colo node [OPTION...]"), help);
        assertTrue(help.contains("\nFailover:\n      --heartbeat-timeout") && !help.contains("\nOptions:"), help);
        assertTrue(help.contains("\nGuide: docs/replication.md"), help);
    }

    @Test
    void the_options_of_a_command_precede_those_of_its_connection() {
        assertTrue(Pattern.compile("(?s)\nOptions:\n.*--replicas.*\nConnection:\n[^\n]*--monitor")
                .matcher(help("volume create"))
                .find());
    }

    @Test
    void a_group_without_a_command_lists_its_commands() {
        String errors = new CommandRunner(Path.of(".")).expect(1, "a command is required", "cluster");
        assertTrue(errors.startsWith("lockstep cluster: a command is required: init, join, "), errors);
        assertTrue(errors.contains(" set-address,") && !errors.contains("key-helper"), errors);
    }
}
