package dev.lockstep.it;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Stream;

/// The code blocks and code spans of a page of the manual, for tests that run them as written.
public record Guide(String page, List<String> code) {
    private static final Pattern CODE = Pattern.compile("(?s)```\\w*\n(.*?)\n *```|`([^`]+)`");

    /// Reads `docs/PAGE.md`.
    public static Guide read(String page) {
        try {
            String text = Files.readString(Lockstep.ROOT.resolve("docs/" + page + ".md"));
            return new Guide(
                    page,
                    CODE.matcher(text)
                            .results()
                            .map(found ->
                                    found.group(found.group(1) == null ? 2 : 1).strip())
                            .toList());
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }

    /// Returns this page's code, followed by that of another page.
    public Guide and(String other) {
        return new Guide(
                page + ".md or " + other,
                Stream.concat(code.stream(), read(other).code().stream()).toList());
    }

    /// Returns the first block or span that begins with the given text.
    public String get(String start) {
        return code.stream()
                .filter(each -> each.startsWith(start))
                .findFirst()
                .orElseThrow(() -> new AssertionError("%s.md has no code that begins with %s".formatted(page, start)));
    }
}
