package dev.lockstep.cli.common;

import java.util.List;
import picocli.CommandLine;

/// A command line that names a group of commands, but none of them. [Failure] lists them.
final class MissingCommand extends RuntimeException {
    private static final long serialVersionUID = 1L;

    static String message(CommandLine group) {
        List<String> names = group.getSubcommands().values().stream()
                .distinct()
                .filter(it -> !it.getCommandSpec().usageMessage().hidden())
                .map(CommandLine::getCommandName)
                .toList();
        return "a command is required: %s or %s"
                .formatted(String.join(", ", names.subList(0, names.size() - 1)), names.getLast());
    }
}
