package dev.lockstep.cli;

import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import picocli.CommandLine;
import picocli.CommandLine.Help;
import picocli.CommandLine.Model.UsageMessageSpec;

/// The top-level commands, grouped by task, and their list in `lockstep --help`.
final class CommandGroups {
    private record Group(String heading, List<String> commands) {}

    private static final List<Group> GROUPS = List.of(
            new Group("Serve disks over NBD", List.of("nbd", "daemon")),
            new Group("Keep several copies of a disk in a quorum", List.of("quorum")),
            new Group("Replicate between two hosts (COLO)", List.of("colo", "vm")),
            new Group("Run a cluster of three or more hosts", List.of("cluster", "volume", "snapshot", "guest", "csi")),
            new Group("Use a disk on this host", List.of("mount", "unmount", "map", "unmap")),
            new Group("Back up, and recover from a disaster", List.of("backup", "hub", "agent")),
            new Group("Work with images and exports", List.of("img", "io", "copy", "info")),
            new Group("Watch this host", List.of("status", "monitor")),
            new Group("Inspect and control a running server", List.of("disk", "top", "ctl")),
            new Group("Learn more", List.of("demo", "help")));

    /// The indentation of the names, and the space between them and the descriptions.
    private static final int GAP_COLUMNS = 2;

    private CommandGroups() {}

    /// Returns the names of all commands, in the order in which the help lists them.
    static List<String> commands() {
        List<String> names = new ArrayList<>();
        for (Group group : GROUPS) {
            names.addAll(group.commands());
        }
        return List.copyOf(names);
    }

    /// Makes the program's help list its commands in groups. The program must have all of [#commands].
    static void install(CommandLine program) {
        program.getHelpSectionMap().remove(UsageMessageSpec.SECTION_KEY_COMMAND_LIST_HEADING);
        program.getHelpSectionMap().put(UsageMessageSpec.SECTION_KEY_COMMAND_LIST, CommandGroups::render);
    }

    private static String render(Help help) {
        int nameColumns =
                GAP_COLUMNS + commands().stream().mapToInt(String::length).max().orElseThrow();
        int textColumns = help.commandSpec().usageMessage().width() - nameColumns;
        StringBuilder text = new StringBuilder();
        for (Group group : GROUPS) {
            Help.TextTable table = Help.TextTable.forColumns(
                    help.colorScheme(),
                    new Help.Column(nameColumns, GAP_COLUMNS, Help.Column.Overflow.SPAN),
                    new Help.Column(textColumns, GAP_COLUMNS, Help.Column.Overflow.WRAP));
            for (String name : group.commands()) {
                Help command = Objects.requireNonNull(help.subcommands().get(name));
                table.addRowValues(
                        command.commandNamesText(", "),
                        help.colorScheme()
                                .text(command.commandSpec().usageMessage().description()[0]));
            }
            text.append('\n').append(group.heading()).append(":\n").append(table);
        }
        return text.toString();
    }
}
