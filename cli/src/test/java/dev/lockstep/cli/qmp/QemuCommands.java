package dev.lockstep.cli.qmp;

import static java.util.stream.Collectors.joining;

import dev.lockstep.qmp.CommandType;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// Describes the daemon's commands that QEMU has too. QEMU's reference explains them, so the page has only the names
/// of their arguments, and what differs.
final class QemuCommands {
    /// The sentence by which a declaration marks a command or an argument that QEMU lacks.
    static final Pattern ONLY_IN_LOCKSTEP = Pattern.compile(" (Only in Lockstep|QEMU has no such \\w+)\\.");

    /// The commands that behave differently from QEMU's.
    private static final Set<String> DIFFERENT_COMMANDS = Set.of(
            "block_set_io_throttle",
            "cont",
            "device_add",
            "human-monitor-command",
            "qom-get",
            "query-block",
            "quit",
            "stop",
            "system_reset",
            "x-blockdev-set-iothread");

    /// The arguments that differ from QEMU's although their declarations have no mark.
    private static final Set<String> DIFFERENT_ARGUMENTS = Set.of(
            "block-export-add iothread",
            "blockdev-backup x-perf.min-cluster-size",
            "blockdev-create options.driver",
            "blockdev-create options.subformat",
            "device_add driver",
            "drive-backup x-perf.min-cluster-size",
            "nbd-server-start addr.data.host",
            "nbd-server-start allow-from",
            "object-add qom-type",
            "qom-set property");

    private static final Pattern WITHOUT_EFFECT = Pattern.compile("Ignored|Advisory");

    private QemuCommands() {}

    static boolean includes(CommandType command) {
        // The monitor itself registers query-recent-events, which therefore has no summary.
        return !ONLY_IN_LOCKSTEP.matcher(command.summary()).find()
                && !command.name().equals("query-recent-events");
    }

    static String describe(List<CommandType> commands) {
        return table(commands) + "\n### Differences from QEMU's commands\n\n" + differentCommands(commands)
                + "\nThese arguments exist only in Lockstep, or differ:\n\n" + differentArguments(commands);
    }

    /// Returns a table with one row for the commands that take the same arguments.
    private static String table(List<CommandType> commands) {
        Map<String, List<String>> commandsByArguments = new LinkedHashMap<>();
        for (CommandType command : commands) {
            String arguments = names(fields(command)) + (command.arguments().open() ? ", ..." : "");
            commandsByArguments
                    .computeIfAbsent(arguments, _ -> new ArrayList<>())
                    .add("`" + command.name() + "`");
        }
        StringBuilder table = new StringBuilder("| commands | arguments |\n|---|---|\n");
        commandsByArguments.forEach((arguments, names) -> table.append(
                "| %s | %s |\n".formatted(String.join(", ", names), arguments.isEmpty() ? "none" : arguments)));
        return table.toString();
    }

    private static String names(List<Field> fields) {
        return fields.stream()
                .map(field -> (field.type().endsWith("optional") ? "`%s`" : "**`%s`**").formatted(field.name())
                        + (field.members().isEmpty() ? "" : " (%s)".formatted(names(field.members()))))
                .collect(joining(", "));
    }

    private static String differentCommands(List<CommandType> commands) {
        return commands.stream()
                .filter(command -> DIFFERENT_COMMANDS.contains(command.name()))
                .map(command -> "- `%s`: %s\n".formatted(command.name(), command.summary()))
                .collect(joining());
    }

    private static String differentArguments(List<CommandType> commands) {
        Map<Field, List<String>> commandsByArgument = new LinkedHashMap<>();
        for (CommandType command : commands) {
            flatten("", fields(command))
                    .filter(field -> differs(command, field))
                    .forEach(field -> commandsByArgument
                            .computeIfAbsent(field, _ -> new ArrayList<>())
                            .add("`" + command.name() + "`"));
        }
        StringBuilder list = new StringBuilder();
        commandsByArgument.forEach((field, names) -> list.append("- `%s` (%s) of %s: %s\n"
                .formatted(
                        field.name(),
                        field.type().replace(", optional", ""),
                        String.join(", ", names),
                        ONLY_IN_LOCKSTEP.matcher(field.meaning()).replaceAll(""))));
        return list.toString();
    }

    private static boolean differs(CommandType command, Field argument) {
        return ONLY_IN_LOCKSTEP.matcher(argument.meaning()).find()
                || WITHOUT_EFFECT.matcher(argument.meaning()).lookingAt()
                || DIFFERENT_ARGUMENTS.contains(command.name() + " " + argument.name());
    }

    private static List<Field> fields(CommandType command) {
        return command.arguments().members().stream().map(Field::of).toList();
    }

    /// Returns the fields and all their members, with dotted names.
    private static Stream<Field> flatten(String prefix, List<Field> fields) {
        return fields.stream().flatMap(field -> {
            String name = prefix + field.name();
            return Stream.concat(
                    Stream.of(new Field(name, field.type(), field.meaning(), List.of())),
                    flatten(name + ".", field.members()));
        });
    }
}
