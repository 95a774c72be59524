package dev.lockstep.cli.common;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.block.text.TextFile.Line;
import java.io.IOException;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.ParameterException;
import picocli.CommandLine.UnmatchedArgumentException;

/// Reads a command's options from a configuration file:
///
///     # the web server's disk
///     name = vm1
///     durable
///
/// An option on the command line overrides the same option in the file. [OptionValue] describes
/// quotes, comments and variables.
public final class OptionFile {
    /// The option that names the file, in the commands that accept one.
    public static final String OPTION = "--config";

    private static final Pattern LINE =
            Pattern.compile("(?:--)?(?<key>\\w[\\w-]*)(?:\\s*(?<sign>[=:])\\s*|\\s+|(?=;)|$)(?<value>.*)");

    /// The `paramLabel` of options whose value is passed to a shell.
    private static final String SHELL_COMMAND = "COMMAND";

    /// The accepted values of a flag.
    private static final Map<String, Boolean> WORDS = Map.of(
            "", true, "yes", true, "on", true, "true", true, "1", true, "no", false, "off", false, "false", false, "0",
            false);

    private final CommandLine command;

    private final List<String> options = new ArrayList<>();

    /// The line of each element of `options`.
    private final Map<String, Line> lines = new HashMap<>();

    /// The first occurrence of each option that cannot be repeated.
    private final Map<OptionSpec, Setting> settings = new HashMap<>();

    private record Setting(int line, String value) {}

    private OptionFile(CommandLine command, Path file, Set<OptionSpec> overridden) {
        this.command = command;
        try {
            for (Line line : TextFile.read(file).statements("#", ";", "//")) {
                add(line, overridden);
            }
        } catch (IOException e) {
            throw new ParameterException(command, Failure.sentence(e), e);
        }
    }

    /// Returns `arguments` with the options from the file inserted after the command name.
    ///
    /// @throws ParameterException if the file cannot be read or parsed
    public static String[] insert(CommandLine program, String... arguments) {
        CommandLine command = program;
        int end = 0;
        for (; end < arguments.length; end++) {
            CommandLine next = command.getSubcommands().get(arguments[end]);
            if (next == null) {
                break;
            }
            command = next;
        }
        Map<String, OptionSpec> known = command.getCommandSpec().optionsMap();
        Set<OptionSpec> given = new HashSet<>();
        @Nullable String file = null;
        for (int at = end; known.containsKey(OPTION) && at < arguments.length; at++) {
            String[] parts = arguments[at].split("=", 2);
            if (known.containsKey(parts[0])) {
                given.add(known.get(parts[0]));
            }
            if (parts[0].equals(OPTION) && (parts.length > 1 || at + 1 < arguments.length)) {
                file = parts.length > 1 ? parts[1] : arguments[at + 1];
            }
        }
        if (file == null) {
            return arguments;
        }
        OptionFile read = new OptionFile(command, Path.of(file), given);
        command.setParameterExceptionHandler((e, all) -> Failure.ofParsing(read.located(e), all));
        List<String> whole = new ArrayList<>(List.of(arguments));
        whole.addAll(end, read.options);
        return whole.toArray(String[]::new);
    }

    private void add(Line line, Set<OptionSpec> overridden) {
        Matcher parts = LINE.matcher(line.text().replace('\u00a0', ' '));
        if (!parts.matches()) {
            throw error(line, "'%s' is not an option; write for example name = vm1".formatted(line.text()));
        }
        String name = "--" + parts.group("key").toLowerCase(Locale.ROOT).replace('_', '-');
        OptionSpec option = command.getCommandSpec().optionsMap().get(name);
        if (option == null) {
            throw error(line, Failure.sentence(new UnmatchedArgumentException(command, List.of(name))));
        }
        if (name.equals(OPTION)) {
            throw error(line, "a configuration file cannot include another one");
        }
        if (overridden.contains(option)) {
            return;
        }
        String value = value(line, option, parts.group("value"));
        boolean flag = option.arity().max() == 0;
        Boolean on = flag ? WORDS.get(value.toLowerCase(Locale.ROOT)) : Boolean.TRUE;
        if (on == null) {
            throw error(line, "%s is yes or no, not '%s'".formatted(name, value));
        }
        if (value.isEmpty() && (!flag || parts.group("sign") != null)) {
            throw error(line, "%s has no value".formatted(name));
        }
        if (!isRepeat(line, option, flag ? on.toString() : value) && on) {
            String whole = flag ? name : name + "=" + value;
            options.add(whole);
            lines.put(whole, line);
        }
    }

    private String value(Line line, OptionSpec option, String text) {
        try {
            return option.paramLabel().equals(SHELL_COMMAND)
                    ? OptionValue.parseCommand(text)
                    : OptionValue.parse(text, System.getenv());
        } catch (IllegalArgumentException e) {
            throw error(line, String.valueOf(e.getMessage()));
        }
    }

    /// Returns whether an earlier line has the same setting, and rejects a conflicting one.
    private boolean isRepeat(Line line, OptionSpec option, String value) {
        Setting first = option.isMultiValue() ? null : settings.putIfAbsent(option, new Setting(line.number(), value));
        if (first != null && !first.value().equals(value)) {
            throw error(
                    line,
                    "%s has a different value in line %d; remove one of the two"
                            .formatted(option.longestName(), first.line()));
        }
        return first != null;
    }

    private ParameterException error(Line line, String problem) {
        return new ParameterException(command, line.locate(problem));
    }

    /// Adds the file name and line number to an error about a value from the file.
    private ParameterException located(ParameterException e) {
        Line line = e.getArgSpec() instanceof OptionSpec option
                ? lines.get(option.longestName() + "=" + e.getValue())
                : null;
        return line == null ? e : error(line, Failure.sentence(e));
    }
}
