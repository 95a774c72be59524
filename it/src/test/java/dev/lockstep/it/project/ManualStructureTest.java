package dev.lockstep.it.project;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Locale;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/// Checks the README's list of guides, the manual's index, the links between pages, and the form of the guides.
class ManualStructureTest {
    private static final Path ROOT = Path.of("..").toAbsolutePath().normalize();
    private static final Path README = ROOT.resolve("README.md");
    private static final Path INDEX = ROOT.resolve("docs/README.md");

    private static final Pattern LINK = Pattern.compile("]\\(([^):\\s]+)\\)");
    private static final Pattern HEADING = Pattern.compile("(?m)^#+ (.*)");
    private static final Pattern WORD = Pattern.compile("\\S*[\\p{L}\\d]\\S*");
    private static final Pattern FUNCTION = Pattern.compile("[\\w-]+ *\\(\\)\\s*[{(]|\\bfunction +[\\w-]+\\s*[{(]");
    private static final int GUIDE_WORDS_MAX = 1500;

    @Test
    void every_page_is_either_a_guide_of_the_readme_or_in_the_index() throws IOException {
        String readme = Files.readString(README);
        String guides = readme.substring(readme.indexOf("## Guides")).split("\n## ", 2)[0];
        List<Path> listed = Stream.concat(
                        links(guides).stream().map(README::resolveSibling),
                        links(prose(INDEX)).stream().map(INDEX::resolveSibling))
                .toList();
        assertEquals(
                List.of(),
                Stream.concat(pages("docs").stream(), pages("docs/design").stream())
                        .filter(page -> Collections.frequency(listed, page) != 1)
                        .toList());
    }

    @Test
    void every_link_leads_to_a_file_and_a_heading() throws IOException {
        List<String> broken = new ArrayList<>();
        for (String directory : List.of(
                "",
                "docs",
                "docs/design",
                "block-core",
                "nbd-server",
                "colo",
                "control",
                "recovery",
                "cluster",
                "it/api")) {
            for (Path page : pages(directory)) {
                for (String link : links(prose(page))) {
                    if (!resolves(page, link)) {
                        broken.add(ROOT.relativize(page) + ": " + link);
                    }
                }
            }
        }
        assertEquals(List.of(), broken);
    }

    /// Headings and tables count. Code blocks, HTML comments and the targets of links do not.
    @ParameterizedTest
    @MethodSource("guides")
    void a_guide_has_at_most_1500_words_of_prose(Path guide) throws IOException {
        String visible = prose(guide).replaceAll("(?s)<!--.*?-->|]\\([^)]*\\)", "");
        long words = WORD.matcher(visible).results().count();
        assertTrue(words <= GUIDE_WORDS_MAX, "%s has %d words".formatted(guide.getFileName(), words));
    }

    @ParameterizedTest
    @MethodSource("guides")
    void a_guide_defines_no_shell_function(Path guide) throws IOException {
        assertEquals(
                List.of(),
                FUNCTION.matcher(Files.readString(guide))
                        .results()
                        .map(MatchResult::group)
                        .toList());
    }

    static Stream<Path> guides() {
        return Stream.of("quorum", "colo", "disk", "replication", "hub")
                .map(name -> INDEX.resolveSibling(name + ".md"));
    }

    private static boolean resolves(Path page, String link) throws IOException {
        String[] parts = link.split("#", 2);
        Path target = parts[0].isEmpty() ? page : page.resolveSibling(parts[0]);
        return Files.exists(target) && (parts.length == 1 || anchors(target).contains(parts[1]));
    }

    /// Returns the anchors that GitHub derives from the page's headings.
    private static List<String> anchors(Path page) throws IOException {
        return HEADING.matcher(prose(page))
                .results()
                .map(heading -> heading.group(1)
                        .toLowerCase(Locale.ROOT)
                        .replaceAll("[^\\w -]", "")
                        .replace(' ', '-'))
                .toList();
    }

    private static String prose(Path page) throws IOException {
        return Files.readString(page).replaceAll("(?s)```.*?```", "");
    }

    private static List<String> links(String text) {
        return LINK.matcher(text).results().map(link -> link.group(1)).toList();
    }

    private static List<Path> pages(String directory) throws IOException {
        try (Stream<Path> files = Files.list(ROOT.resolve(directory))) {
            return files.filter(file -> file.toString().endsWith(".md"))
                    .sorted()
                    .toList();
        }
    }
}
