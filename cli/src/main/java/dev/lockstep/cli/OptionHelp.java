package dev.lockstep.cli;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.control.Monitors;
import dev.lockstep.image.ObjectType;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.ParseResult;

/// Answers `--object help`, `--object TYPE,help` and `--chardev help` for any command.
final class OptionHelp {
    private static final String HELP = "help";
    private static final String OF_TYPE = ",help";

    private OptionHelp() {}

    /// Returns the text to print instead of running the command, or null if no help is requested.
    ///
    /// @throws UsageError if the object type is unknown
    static @Nullable String requested(ParseResult command) {
        OptionSpec chardev = command.matchedOption("--chardev");
        if (chardev != null && chardev.originalStringValues().contains(HELP)) {
            return Monitors.help();
        }
        OptionSpec option = command.matchedOption("--object");
        if (option == null) {
            return null;
        }
        try {
            for (String value : option.originalStringValues()) {
                if (value.equals(HELP)) {
                    return ObjectType.help("");
                }
                if (value.endsWith(OF_TYPE)) {
                    return ObjectType.help(value.substring(0, value.length() - OF_TYPE.length()));
                }
            }
            return null;
        } catch (IllegalArgumentException e) {
            throw new UsageError("--object: " + e.getMessage());
        }
    }
}
