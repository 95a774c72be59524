package dev.lockstep.it.program;

import static java.util.stream.Collectors.joining;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.jspecify.annotations.Nullable;

/// A block of commands in the manual, with the output that follows it. [ManualIT] has the notation.
///
/// @param hosts the hosts that the first line names; empty on a page for one machine
/// @param hidden whether the commands are in an HTML comment
/// @param exit the status with which a command must fail, or 0 if the page gives none
record GuideStep(
        List<String> hosts,
        String commands,
        boolean hidden,
        @Nullable String shown,
        int exit) {
    /// The example hosts. Their addresses are 192.0.2.1 and the following ones.
    static final List<String> HOSTS = List.of("alpha", "bravo", "charlie");

    /// The working directory, as the shown output names it.
    static final String DIRECTORY = "/srv/vm1";

    private static final Pattern STEP = Pattern.compile("(?s)(?<start>```sh\n|<!-- sh: )"
            + "(# On (?<hosts>(alpha|bravo|charlie| and )+)\n)?(?<commands>.*?)(\n```| -->)"
            + "(\n\n```text\n(?<shown>.*?)```)?(\n\n<!-- exit (?<exit>\\d) -->)?");

    /// A number that may vary. Those in a count such as "2 of 3" may not.
    private static final Pattern NUMBER = Pattern.compile(
            "\\b\\p{XDigit}{32}\\b|0x\\p{XDigit}+" + "|(?!\\d of \\d)(?<!\\d of )[0-9][0-9.:]*( ([KMGT]iB|B|bytes))?");

    private static final Pattern PROGRESS =
            Pattern.compile("(?dm)^(.*\r(?!\n)|(\\S+: \\w+ \\w+, \\d+ %|lockstep colo status: (copied|waiting)).*\n)");
    private static final Pattern LOG = Pattern.compile("(?m)^[\\d-]{10}T\\S+ \\[.*\n");
    private static final String OMITTED = "...";

    static List<GuideStep> of(String page) {
        return STEP.matcher(page).results().map(GuideStep::of).toList();
    }

    private static GuideStep of(MatchResult found) {
        String hosts = found.group("hosts");
        String exit = found.group("exit");
        return new GuideStep(
                hosts == null ? List.of() : List.of(hosts.split(" and ")),
                found.group("commands"),
                found.group("start").startsWith("<"),
                found.group("shown"),
                exit == null ? 0 : Integer.parseInt(exit));
    }

    /// Compares the output with the page's. A visible step that shows no output must print none.
    void assertShows(String printed, String report) {
        if (hidden) {
            return;
        }
        String expected = shown == null ? "" : shown;
        String actual = comparable(
                LOG.matcher(expected).find() ? printed : LOG.matcher(printed).replaceAll(""));
        String pattern = Stream.of(comparable(expected).split(Pattern.quote(OMITTED), -1))
                .map(part -> Pattern.quote(part.strip()))
                .collect(joining(".*"));
        if (!actual.matches(pattern)) {
            assertEquals(comparable(expected), actual, report);
        }
    }

    private static String comparable(String output) {
        String results = PROGRESS.matcher(output).replaceAll("");
        return NUMBER.matcher(results).replaceAll("0").replaceAll("\\s+", " ").strip();
    }
}
