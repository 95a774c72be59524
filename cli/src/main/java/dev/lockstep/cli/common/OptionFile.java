package dev.lockstep.cli.common;

import dev.lockstep.block.AtomicFile;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.block.text.TextFile.Line;
import java.io.IOException;
import java.lang.reflect.Method;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.Model.CommandSpec;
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

    /// `KEY : VALUE` does not match. As a shell command, `: VALUE` would succeed without doing anything.
    private static final Pattern LINE =
            Pattern.compile("(?:--)?(?<key>\\w[\\w-]*)(?:\\s*(?<sign>=)\\s*|\\s++(?!:)|(?=;)|$)(?<value>.*)");

    private static final Pattern NEEDS_NO_QUOTES = Pattern.compile("[\\w./:=@+,\\[\\]-]+");

    /// The `paramLabel` of options whose value is passed to a shell.
    private static final String SHELL_COMMAND = "COMMAND";

    /// The key for a command's positional argument, which is the image of `lockstep nbd`.
    private static final String OPERAND = "file";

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

    private @Nullable String operand;

    private record Setting(int line, String value) {}

    private OptionFile(CommandLine command, Path file, Set<OptionSpec> overridden) {
        this.command = command;
        try {
            for (Line line : statements(file)) {
                try {
                    add(line, overridden);
                } catch (IllegalArgumentException e) {
                    throw error(line, String.valueOf(e.getMessage()));
                }
            }
        } catch (IOException e) {
            throw new ParameterException(command, Failure.sentence(e), e);
        }
    }

    /// Returns `arguments` with the options from the file inserted after the command name.
    ///
    /// @throws ParameterException if the file cannot be read or parsed
    public static String[] insert(CommandLine program, String... arguments) {
        ScannedArguments scanned = ScannedArguments.of(program, arguments);
        CommandLine command = scanned.command();
        OptionSpec option = command.getCommandSpec().findOption(OPTION);
        // A control command takes only a few keys of the file: see ServerConfig.
        String file = option == null || option.type() != Path.class
                ? ""
                : scanned.options().getOrDefault(option, "");
        if (file.isEmpty()) {
            return arguments;
        }
        OptionFile read =
                new OptionFile(command, Path.of(file), scanned.options().keySet());
        command.setParameterExceptionHandler((e, all) -> Failure.ofParsing(read.located(e), all));
        List<String> whole = new ArrayList<>(List.of(arguments));
        if (read.operand != null && scanned.operands().isEmpty()) {
            if (!whole.contains(ScannedArguments.END_OF_OPTIONS)) {
                whole.add(ScannedArguments.END_OF_OPTIONS);
            }
            whole.add(read.operand);
        }
        whole.addAll(scanned.start(), read.options);
        return whole.toArray(String[]::new);
    }

    /// Returns whether a value that [#select] has returned for a flag switches it on.
    public static boolean isOn(String value) {
        return WORDS.getOrDefault(value.toLowerCase(Locale.ROOT), false);
    }

    /// Quotes a value for a configuration file.
    public static String quote(Object value) {
        String text = value.toString();
        if (text.contains("'") || text.contains("\n") || text.contains("\r")) {
            throw new UsageError(
                    "cannot write %s to the configuration: it contains a quote or a line break".formatted(text));
        }
        return NEEDS_NO_QUOTES.matcher(text).matches() ? text : "'" + text + "'";
    }

    /// Adds `--config` to a server's command, unless it declares the option itself.
    public static void addTo(CommandSpec server) {
        if (server.findOption(OPTION) == null) {
            String operand =
                    server.positionalParameters().isEmpty() ? "" : " The key '" + OPERAND + "' names the image.";
            server.addOption(OptionSpec.builder(OPTION)
                    .paramLabel("FILE")
                    .type(Path.class)
                    .description("Read options from FILE, one per line and without the dashes, as in"
                            + " 'metrics = 9810'. The command line takes precedence." + operand)
                    .build());
        }
    }

    /// Returns the values of some options in a file, by option name, and ignores the other options.
    ///
    /// @throws IOException if the file cannot be read, or a line cannot be parsed
    public static Map<String, List<String>> select(Path file, Set<String> names) throws IOException {
        Map<String, List<String>> values = new HashMap<>();
        for (Line line : statements(file)) {
            try {
                Matcher parts = split(line);
                if (names.contains(name(parts))) {
                    values.computeIfAbsent(name(parts), _ -> new ArrayList<>())
                            .add(OptionValue.parse(parts.group("value"), System.getenv()));
                }
            } catch (IllegalArgumentException e) {
                throw new IOException(line.locate(String.valueOf(e.getMessage())), e);
            }
        }
        return values;
    }

    /// Returns the lines of a file that set other options than the named ones.
    ///
    /// @throws IOException if the file cannot be read, or a line cannot be parsed
    static List<String> linesWithout(Path file, Set<String> names) throws IOException {
        List<String> kept = new ArrayList<>();
        for (Line line : statements(file)) {
            try {
                if (!names.contains(name(split(line)))) {
                    kept.add(line.text());
                }
            } catch (IllegalArgumentException e) {
                throw new IOException(line.locate(String.valueOf(e.getMessage())), e);
            }
        }
        return kept;
    }

    /// Replaces the values of some options in a file, atomically. It keeps all other lines, and the permissions.
    ///
    /// @param values by option name; an option without values is removed
    public static void replace(Path file, Map<String, List<?>> values) throws IOException {
        Map<String, String> pending = new TreeMap<>();
        values.forEach((name, all) -> pending.put(
                name,
                all.stream()
                        .map(it -> name.substring(2) + " = " + quote(it) + "\n")
                        .collect(Collectors.joining())));
        Set<Line> statements = Set.copyOf(statements(file));
        StringBuilder text = new StringBuilder();
        for (Line line : TextFile.read(file).lines()) {
            String name = statements.contains(line) ? name(split(line)) : "";
            text.append(values.containsKey(name) ? pending.put(name, "") : line.text() + "\n");
        }
        pending.values().forEach(text::append);
        AtomicFile.replace(
                file.toRealPath(),
                next -> Files.writeString(
                        Files.copy(file, next, StandardCopyOption.COPY_ATTRIBUTES, StandardCopyOption.REPLACE_EXISTING),
                        text));
    }

    private static List<Line> statements(Path file) throws IOException {
        return TextFile.read(file).statements("#", ";");
    }

    private static Matcher split(Line line) {
        Matcher parts = LINE.matcher(line.text().replace('\u00a0', ' '));
        if (!parts.matches()) {
            throw new IllegalArgumentException(
                    "'%s' is not an option; write for example name = vm1".formatted(line.text()));
        }
        return parts;
    }

    private static String name(Matcher parts) {
        return "--" + parts.group("key").toLowerCase(Locale.ROOT).replace('_', '-');
    }

    /// Returns whether each occurrence of an option defines one more object, as `--blockdev` does.
    private static boolean isCumulative(OptionSpec option) {
        return option.userObject() instanceof Method;
    }

    private void add(Line line, Set<OptionSpec> overridden) {
        Matcher parts = split(line);
        String name = name(parts);
        if (name.equals("--" + OPERAND)
                && !command.getCommandSpec().positionalParameters().isEmpty()) {
            if (operand != null) {
                throw error(line, "'%s' is given twice; remove one of the two".formatted(OPERAND));
            }
            operand = OptionValue.parse(parts.group("value"), System.getenv());
            return;
        }
        OptionSpec option = command.getCommandSpec().optionsMap().get(name);
        if (option == null) {
            throw error(line, Failure.sentence(new UnmatchedArgumentException(command, List.of(name))));
        }
        if (name.equals(OPTION)) {
            throw error(line, "a configuration file cannot include another one");
        }
        if (overridden.contains(option) && !isCumulative(option)) {
            return;
        }
        String value = value(option, parts.group("value"));
        boolean flag = option.arity().max() == 0;
        Boolean on = flag ? WORDS.get(value.toLowerCase(Locale.ROOT)) : Boolean.TRUE;
        if (on == null) {
            throw error(line, "%s must be yes or no, not '%s'".formatted(name, value));
        }
        if (value.isEmpty() && (!flag || parts.group("sign") != null)) {
            throw error(line, "%s has no value".formatted(name));
        }
        if (!isRepeat(line, option, flag ? on.toString() : value) && (on || option.negatable())) {
            String whole = flag && on ? name : name + "=" + (flag ? on : value);
            options.add(whole);
            lines.put(whole, line);
        }
    }

    private static String value(OptionSpec option, String text) {
        return option.paramLabel().equals(SHELL_COMMAND)
                ? OptionValue.parseCommand(text)
                : OptionValue.parse(text, System.getenv());
    }

    /// Returns whether an earlier line has the same setting, and rejects a conflicting one.
    private boolean isRepeat(Line line, OptionSpec option, String value) {
        Setting first = option.isMultiValue() || isCumulative(option)
                ? null
                : settings.putIfAbsent(option, new Setting(line.number(), value));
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
