package dev.lockstep.cli;

import dev.lockstep.cli.common.MonitorOption;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.image.switches.NamedImage;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import picocli.CommandLine;
import picocli.CommandLine.Model.OptionSpec;

/// Expands unambiguous abbreviations of long options, as GNU programs do. picocli's own support
/// fails on arguments that are empty or a single `-`.
final class ShortenedOptions {
    private static final String LONG = "--";

    /// Options that many commands share. They do not make the abbreviation of a command's own option
    /// ambiguous: `nbd --con` means `--connect`, as in qemu-nbd.
    private static final Set<String> SHARED = Set.of(
            OptionFile.OPTION,
            MonitorOption.PAIR,
            SocketAccess.GROUP,
            SocketAccess.MODE,
            Main.ALLOW_URL,
            Main.ALLOW_PATH,
            NamedImage.ALLOW_OUTDATED,
            "--allow-from");

    private ShortenedOptions() {}

    /// Returns the arguments with all abbreviations expanded.
    ///
    /// @throws UsageError if an abbreviation is ambiguous
    static String[] complete(CommandLine program, String... arguments) {
        String[] completed = arguments.clone();
        CommandLine command = program;
        for (int at = 0; at < completed.length && !completed[at].equals(LONG); at++) {
            String argument = completed[at];
            if (command.getSubcommands().containsKey(argument)) {
                command = command.getSubcommands().get(argument);
                continue;
            }
            if (argument.startsWith(LONG)) {
                completed[at] = complete(options(command), argument);
            }
            OptionSpec option = command.getCommandSpec().optionsMap().get(completed[at]);
            if (option != null && option.arity().min() > 0) {
                at++;
            }
        }
        return completed;
    }

    private static Map<String, OptionSpec> options(CommandLine command) {
        Map<String, OptionSpec> options = new TreeMap<>(command.getCommandSpec().optionsMap());
        options.putAll(command.getCommandSpec().negatedOptionsMap());
        return options;
    }

    private static String complete(Map<String, OptionSpec> options, String argument) {
        int nameEnd = argument.indexOf('=') < 0 ? argument.length() : argument.indexOf('=');
        String name = argument.substring(0, nameEnd);
        if (options.containsKey(name)) {
            return argument;
        }
        List<String> meant =
                options.keySet().stream().filter(o -> o.startsWith(name)).toList();
        if (!SHARED.containsAll(meant)) {
            meant = meant.stream().filter(option -> !SHARED.contains(option)).toList();
        }
        if (meant.stream().map(options::get).distinct().count() > 1) {
            throw new UsageError(
                    "option '%s' is ambiguous: it could be %s".formatted(name, String.join(" or ", meant)));
        }
        return meant.isEmpty() ? argument : meant.getFirst() + argument.substring(nameEnd);
    }
}
