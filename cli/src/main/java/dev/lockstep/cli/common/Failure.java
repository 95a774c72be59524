package dev.lockstep.cli.common;

import dev.lockstep.block.Urls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.ControlCharacters;
import java.io.IOException;
import java.io.PrintStream;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine;
import picocli.CommandLine.MissingParameterException;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Model.OptionSpec;
import picocli.CommandLine.ParameterException;
import picocli.CommandLine.ParseResult;
import picocli.CommandLine.UnmatchedArgumentException;

/// Reports an error as one line on standard error. The reporting methods return the exit status.
public final class Failure {
    public static final int EXIT_STATUS = 1;

    /// The commands for the words that a new user tries.
    private static final Map<String, String> SYNONYMS = Map.of("serve", "nbd", "export", "nbd", "pair", "colo");

    private Failure() {}

    /// Reports a command line that could not be parsed.
    public static int ofParsing(ParameterException e, String[] arguments) {
        CommandLine command = e.getCommandLine();
        String sentence = sentence(e);
        return report(
                command,
                sentence.endsWith("?") ? sentence + " See" + helpCommand(command) : sentence + seeHelp(command));
    }

    /// Returns the message for a parsing error.
    static String sentence(ParameterException e) {
        String message = oneLine(e.getMessage());
        if (e instanceof UnmatchedArgumentException unmatched) {
            return unmatched(e.getCommandLine(), unmatched.getUnmatched());
        }
        // picocli checks required options first, and would report a misspelt one as missing.
        List<String> unknown = e.getCommandLine().getUnmatchedArguments();
        if (e instanceof MissingParameterException && !unknown.isEmpty()) {
            return unmatched(e.getCommandLine(), unknown);
        }
        return e.getArgSpec() instanceof OptionSpec option && e.getValue() != null
                ? wrongValue(option, e.getValue(), message)
                : message;
    }

    /// Reports an exception that a command threw. This is picocli's handler.
    public static int ofRunning(Exception e, CommandLine command, ParseResult parsed) {
        return of(e, command);
    }

    /// Reports an exception from preparing or running a command.
    public static int of(Exception e, CommandLine command) {
        String message = oneLine(e.getMessage());
        return switch (e) {
            case UsageError _ -> report(command, message + seeHelp(command));
            case MissingCommand _ -> report(command, MissingCommand.message(command) + seeHelp(command));
            case IOException failure -> report(command, sentence(failure));
            case UncheckedIOException failure -> report(command, sentence(Objects.requireNonNull(failure.getCause())));
            case InterruptedException _ -> report(command, "interrupted");
            default -> {
                if (Log.isDebug()) {
                    Log.stackTrace(e);
                }
                yield report(
                        command,
                        "a bug in Lockstep, please report it (LOCKSTEP_LOG=debug shows more): "
                                + e.getClass().getSimpleName()
                                + (e.getMessage() == null ? "" : ": " + message));
            }
        };
    }

    /// Reports what no command has caught.
    public static int ofCrash(Throwable e) {
        if (e instanceof OutOfMemoryError) {
            System.err.println(
                    "lockstep: out of memory (%s); give the process more, or raise its limits with LOCKSTEP_JAVA_OPTS"
                            .formatted(e.getMessage()));
        } else {
            Log.stackTrace(e);
        }
        return EXIT_STATUS;
    }

    /// Returns a one-line message. Adds the reason where the JDK's message is only a path.
    public static String sentence(IOException e) {
        return Urls.redact(oneLine(FileErrors.describe(e)));
    }

    /// Reports a failed write to standard output. A closed pipe is not an error, because readers
    /// such as `head` close it early.
    public static int ofOutput() {
        if (isPipe(Path.of("/proc/self/fd/1"))) {
            return 0;
        }
        System.err.println("lockstep: cannot write all of the output");
        return EXIT_STATUS;
    }

    private static boolean isPipe(Path output) {
        try {
            return Files.readSymbolicLink(output).toString().startsWith("pipe:");
        } catch (IOException _) {
            return false;
        }
    }

    private static int report(CommandLine command, String sentence) {
        PrintStream errors = System.err;
        errors.println(name(command) + ": " + Urls.redact(withTypedName(command, sentence)));
        return EXIT_STATUS;
    }

    /// Replaces the other names of a command in a text with the name by which it was called.
    private static String withTypedName(CommandLine command, String text) {
        CommandSpec spec = command.getCommandSpec();
        if (spec.aliases().length == 0 || spec.parent() == null) {
            return text;
        }
        return text.replaceAll(
                "%s (%s)\\b".formatted(spec.parent().qualifiedName(), String.join("|", spec.names())), name(command));
    }

    /// Returns the full name of a command, with the alias by which it was called.
    public static String name(CommandLine command) {
        CommandSpec spec = command.getCommandSpec();
        ParseResult parsed = command.getParseResult();
        List<String> typed = parsed == null ? List.of() : parsed.originalArgs();
        return typed.stream()
                .filter(spec.names()::contains)
                .findFirst()
                .filter(word -> !word.equals(spec.name()) && spec.parent() != null)
                .map(alias -> spec.parent().qualifiedName() + " " + alias)
                .orElse(spec.qualifiedName());
    }

    private static String seeHelp(CommandLine command) {
        return "; see" + helpCommand(command);
    }

    private static String helpCommand(CommandLine command) {
        return " %s --help".formatted(name(command));
    }

    private static String unmatched(CommandLine command, List<String> arguments) {
        String first = arguments.getFirst();
        boolean option = first.startsWith("-");
        String hint = Optional.ofNullable(SYNONYMS.get(first))
                .filter(command.getSubcommands()::containsKey)
                .or(() -> Spelling.nearest(
                        first.split("=", 2)[0],
                        (option ? command.getCommandSpec().optionsMap() : command.getSubcommands()).keySet()))
                .map(", did you mean '%s'?"::formatted)
                .orElse("");
        String what = option ? "option" : command.getSubcommands().isEmpty() ? "argument" : "command";
        return "unknown %s '%s'%s".formatted(what, first, hint);
    }

    /// Replaces picocli's messages about Java types. Messages of Lockstep's converters are kept.
    private static String wrongValue(OptionSpec option, String value, String otherwise) {
        Class<?> type = option.auxiliaryTypes()[0];
        if (type == int.class || type == Integer.class) {
            return "%s takes a number, not '%s'".formatted(option.longestName(), value);
        }
        if (!type.isEnum() || !otherwise.contains("expected one of")) {
            return otherwise;
        }
        String words = Arrays.stream(type.getEnumConstants())
                .map(word -> word.toString().toLowerCase(Locale.ROOT))
                .collect(Collectors.joining(", "));
        return "%s takes one of %s, not '%s'".formatted(option.longestName(), words, value);
    }

    private static String oneLine(@Nullable String message) {
        return ControlCharacters.escape(String.valueOf(message).strip()).replaceAll("^Error: |\\.$", "");
    }
}
