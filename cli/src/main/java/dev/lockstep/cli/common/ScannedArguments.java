package dev.lockstep.cli.common;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import picocli.CommandLine;
import picocli.CommandLine.Model.OptionSpec;

/// The structure of a command line, found without parsing its values. Unknown options are skipped.
///
/// @param command the innermost subcommand
/// @param start the index of the first argument after the command's name
/// @param options the last value of each option that is present; empty for a flag
/// @param operands the indexes of the arguments that are neither options nor their values
record ScannedArguments(CommandLine command, int start, Map<OptionSpec, String> options, List<Integer> operands) {
    static final String END_OF_OPTIONS = "--";

    static ScannedArguments of(CommandLine program, String... arguments) {
        CommandLine command = program;
        int start = 0;
        while (start < arguments.length && command.getSubcommands().containsKey(arguments[start])) {
            command = Objects.requireNonNull(command.getSubcommands().get(arguments[start++]));
        }
        ScannedArguments scanned = new ScannedArguments(command, start, new HashMap<>(), new ArrayList<>());
        boolean ended = false;
        for (int at = start; at < arguments.length; at++) {
            String argument = arguments[at];
            if (ended || argument.length() < 2 || !argument.startsWith("-")) {
                scanned.operands.add(at);
            } else if (argument.equals(END_OF_OPTIONS)) {
                ended = true;
            } else if (scanned.add(argument, at + 1 < arguments.length ? arguments[at + 1] : "")) {
                at++;
            }
        }
        return scanned;
    }

    /// Records a long option or a cluster of short ones, and returns whether `next` is its value.
    private boolean add(String argument, String next) {
        Map<String, OptionSpec> known = command.getCommandSpec().optionsMap();
        if (argument.startsWith("--")) {
            String[] parts = argument.split("=", 2);
            OptionSpec option = known.get(parts[0]);
            return option != null && add(option, parts.length > 1 ? parts[1] : "", parts.length > 1, next);
        }
        for (int at = 1; at < argument.length(); at++) {
            OptionSpec option = known.get("-" + argument.charAt(at));
            if (option == null) {
                break;
            }
            if (option.arity().max() > 0) {
                return add(option, argument.substring(at + 1), at + 1 < argument.length(), next);
            }
            options.put(option, "");
        }
        return false;
    }

    private boolean add(OptionSpec option, String attached, boolean isAttached, String next) {
        boolean takesNext = !isAttached && option.arity().min() > 0;
        options.put(option, takesNext ? next : attached);
        return takesNext;
    }
}
