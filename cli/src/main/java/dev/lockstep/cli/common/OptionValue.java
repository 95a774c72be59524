package dev.lockstep.cli.common;

import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// Parses the right-hand side of a line of an [OptionFile]: removes quotes and comments, expands
/// `~` and environment variables, and rejects text that has more than one likely meaning.
///
/// Every method throws [IllegalArgumentException] with the cause and the remedy.
final class OptionValue {
    private static final Pattern QUOTED = Pattern.compile("(\"[^\"]*\"|'[^']*')\\s*(?:[#;].*)?");
    private static final Pattern QUOTED_COMMAND = Pattern.compile("(\"[^\"]*\"|'[^']*')(?:\\s+#.*)?");
    private static final Pattern TRAILER = Pattern.compile("(?:^|\\s)[#;]|;(?:\\s+#|$)");

    /// A path can also start after `NAME=` or `unix:`.
    private static final Pattern EXPANSION =
            Pattern.compile("(?<=^|[=:])~([^/]*)(?=/|$)|\\$(?:([A-Za-z_]\\w*)|\\{([A-Za-z_]\\w*)})|(\\$[({]|`)");

    /// Unquoted text that was probably not meant as part of the value.
    private static final Pattern SUSPECT =
            Pattern.compile("[\"“”„«»]|(?:^|[=:])['‘’‚]|['‘’‚]$|;|^[=>]|[,\\\\]$|\\s--\\w|(?:^|\\s)//(?:\\s|$)");

    private OptionValue() {}

    /// Parses an ordinary value. Variables are not expanded inside single quotes.
    static String parse(String text, Map<String, String> environment) {
        Matcher quoted = QUOTED.matcher(text);
        if (quoted.matches()) {
            return expand(text.substring(1, quoted.end(1) - 1), text.startsWith("\""), environment);
        }
        Matcher trailer = TRAILER.matcher(text);
        String plain = (trailer.find() ? text.substring(0, trailer.start()) : text).strip();
        Matcher suspect = SUSPECT.matcher(plain);
        if (suspect.find()) {
            throw new IllegalArgumentException(("unexpected %s in the value %s; write one option on each line,"
                            + " begin a comment with #,"
                            + " and put the whole value in straight quotes if this is part of it")
                    .formatted(suspect.group().strip(), plain));
        }
        return expand(plain, true, environment);
    }

    /// Parses a shell command, in which `;`, `$`, `~` and inner quotes are left to the shell.
    static String parseCommand(String text) {
        Matcher quoted = QUOTED_COMMAND.matcher(text);
        String command = quoted.matches() ? text.substring(1, quoted.end(1) - 1) : withoutShellComment(text);
        if (command.matches(".*[“”„«»‘’‚].*")) {
            throw new IllegalArgumentException(
                    "the command contains typographic quotes, which the shell does not recognize; use \" or '");
        }
        return command;
    }

    private static String withoutShellComment(String text) {
        char quote = 0;
        for (int at = 0; at < text.length(); at++) {
            char c = text.charAt(at);
            if (c == '\\' && quote != '\'') {
                at++;
            } else if (quote != 0) {
                quote = c == quote ? 0 : quote;
            } else if (c == '"' || c == '\'') {
                quote = c;
            } else if (c == '#' && (at == 0 || Character.isWhitespace(text.charAt(at - 1)))) {
                return text.substring(0, at).strip();
            }
        }
        if (quote != 0 || text.endsWith("\\")) {
            throw new IllegalArgumentException("the command is incomplete; write it on one line and close its quotes");
        }
        return text;
    }

    private static String expand(String value, boolean variables, Map<String, String> environment) {
        return EXPANSION
                .matcher(value)
                .replaceAll(found -> Matcher.quoteReplacement(
                        found.group(1) != null
                                ? home(found.group(1), environment)
                                : variables ? variable(found, environment) : found.group()));
    }

    private static String home(String user, Map<String, String> environment) {
        String home = environment.getOrDefault("HOME", "");
        if (!user.isEmpty() || home.isEmpty()) {
            throw new IllegalArgumentException("cannot expand ~%s; write the full path".formatted(user));
        }
        return home;
    }

    private static String variable(MatchResult found, Map<String, String> environment) {
        String name = found.group(2) != null ? found.group(2) : found.group(3);
        String value = name == null ? "" : environment.getOrDefault(name, "");
        if (value.isEmpty()) {
            String cause = name == null
                    ? "%s is shell syntax, which is not supported here".formatted(found.group())
                    : "the environment variable %s is not set".formatted(name);
            throw new IllegalArgumentException(
                    cause + "; use a literal value, or prevent the expansion with single quotes");
        }
        return value;
    }
}
