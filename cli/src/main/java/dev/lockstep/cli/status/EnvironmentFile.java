package dev.lockstep.cli.status;

import dev.lockstep.block.text.TextFile;
import java.io.IOException;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.MatchResult;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The variables of a service, as systemd reads them from its `EnvironmentFile`.
record EnvironmentFile(Map<String, String> variables) {
    /// Text in double quotes, or in single ones.
    private static final String QUOTED = "\"(?<double>(?:\\\\.|[^\"\\\\])*+)\"|'(?<single>[^']*)'";

    private static final Pattern ASSIGNMENT = Pattern.compile(
            "(?ms)^[ \\t]*(?<name>\\w+)[ \\t]*=[ \\t]*(?:%s|(?<plain>(?:\\\\.|[^\\n])*+))".formatted(QUOTED));
    private static final Pattern WORD = Pattern.compile("(?:%s|\\\\.|\\S)++".formatted(QUOTED));
    private static final Pattern QUOTING = Pattern.compile(QUOTED + "|\\\\(?<plain>.)");

    static EnvironmentFile read(Path file) throws IOException {
        Map<String, String> variables = new HashMap<>();
        Matcher assignment = ASSIGNMENT.matcher(TextFile.read(file).lenientText());
        while (assignment.find()) {
            variables.put(assignment.group("name"), unquote(assignment).strip());
        }
        return new EnvironmentFile(variables);
    }

    private static String unquote(MatchResult text) {
        if (text.group("single") != null) {
            return text.group("single");
        }
        String escaped = text.group("double") != null ? text.group("double") : text.group("plain");
        return escaped.replace("\\\n", "").replaceAll("\\\\([\"\\\\$`])", "$1");
    }

    /// Returns a value, which is empty if the variable is not set.
    String get(String name) {
        return variables.getOrDefault(name, "");
    }

    /// Returns the arguments that `$NAME` stands for in a command of the unit.
    List<String> words(String name) {
        return WORD.matcher(get(name))
                .results()
                .map(word -> QUOTING.matcher(word.group()).replaceAll(it -> Matcher.quoteReplacement(unquote(it))))
                .toList();
    }
}
