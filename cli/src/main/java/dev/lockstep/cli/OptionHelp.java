package dev.lockstep.cli;

import dev.lockstep.cli.common.UsageError;
import dev.lockstep.control.Monitors;
import dev.lockstep.image.ObjectType;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.ParseResult;

/// What `--object help`, `--object TYPE,help` and `--chardev help` ask for, with whichever command.
final class OptionHelp {
    private static final String HELP = "help";
    private static final String OF_TYPE = ",help";

    private OptionHelp() {}

    /// What is to be printed instead of running the command; null if nobody asks.
    ///
    /// @throws UsageError if there is no such type
    static @Nullable String asked(ParseResult command) {
        OptionSpec places = command.matchedOption("--chardev");
        if (places != null && places.originalStringValues().contains(HELP)) {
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
