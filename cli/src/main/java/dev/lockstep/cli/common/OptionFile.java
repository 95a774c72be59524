package dev.lockstep.cli.common;

import dev.lockstep.block.format.SavedText;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.ParameterException;
import picocli.CommandLine.UnmatchedArgumentException;

/// The options of a command that stand in a file, which people write:
///
///     # the web server's disk
///     name = vm1
///     durable
///
/// What the command line says counts more.
public final class OptionFile {
    /// What names the file, in the commands that can have one.
    public static final String OPTION = "--config";

    private static final Pattern LINE = Pattern.compile("(?:--)?(?<key>\\w[\\w-]*)(?:\\s*(?<sign>[=:])\\s*|\\s+|$)"
            + "(?:\"(?<quoted>[^\"]*)\"|'(?<single>[^']*)'|(?<plain>.*?))\\s*(?:(?<=\\s)#.*)?");

    /// What people write for an option that has no value.
    private static final Map<String, Boolean> WORDS = Map.of(
            "", true, "yes", true, "on", true, "true", true, "1", true, "no", false, "off", false, "false", false, "0",
            false);

    private final CommandLine command;
    private final Path file;
    private final List<String> options = new ArrayList<>();

    /// The line of each option.
    private final Map<String, Integer> lines = new HashMap<>();

    private OptionFile(CommandLine command, Path file, Set<OptionSpec> overridden) {
        this.command = command;
        this.file = file;
        int number = 0;
        for (String line : text().lines().toList()) {
            number++;
            String bare = line.replace('\u00a0', ' ').strip();
            if (!bare.isEmpty() && !bare.startsWith("#") && !bare.startsWith(";")) {
                add(number, bare, overridden);
            }
        }
    }

    /// Puts the options of a file behind the command that names one.
    ///
    /// @throws ParameterException with one sentence if the file cannot be read or understood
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

    private String text() {
        try {
            return SavedText.of(Files.readAllBytes(file));
        } catch (IOException e) {
            throw new ParameterException(command, Failure.sentence(e), e);
        }
    }

    private void add(int number, String line, Set<OptionSpec> overridden) {
        if (line.contains("\ufffd")) {
            throw wrong(number, "'%s' is not in UTF-8: save the file so".formatted(line));
        }
        Matcher parts = LINE.matcher(line);
        if (!parts.matches()) {
            throw wrong(number, "'%s' is no option: write for example name = vm1".formatted(line));
        }
        String name = "--" + parts.group("key").toLowerCase(Locale.ROOT).replace('_', '-');
        OptionSpec option = command.getCommandSpec().optionsMap().get(name);
        if (option == null) {
            var unknown = new UnmatchedArgumentException(command, List.of(name));
            throw wrong(number, Failure.sentence(unknown));
        }
        if (overridden.contains(option)) {
            return;
        }
        String value = Stream.of("quoted", "single", "plain")
                .map(parts::group)
                .filter(Objects::nonNull)
                .findFirst()
                .orElse("");
        boolean flag = option.arity().max() == 0;
        Boolean on = flag ? WORDS.get(value.toLowerCase(Locale.ROOT)) : Boolean.TRUE;
        if (on == null) {
            throw wrong(number, "%s is yes or no, not '%s'".formatted(name, value));
        }
        if (value.isEmpty() && (!flag || parts.group("sign") != null)) {
            throw wrong(number, "%s has no value".formatted(name));
        }
        if (on) {
            String whole = flag ? name : name + "=" + value;
            options.add(whole);
            lines.put(whole, number);
        }
    }

    private ParameterException wrong(int number, String sentence) {
        return new ParameterException(command, "%s, line %d: %s".formatted(file, number, sentence));
    }

    /// Says in which line an option is wrong.
    private ParameterException located(ParameterException e) {
        Integer number = e.getArgSpec() instanceof OptionSpec option
                ? lines.get(option.longestName() + "=" + e.getValue())
                : null;
        return number == null ? e : wrong(number, Failure.sentence(e));
    }
}
