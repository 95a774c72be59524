package dev.lockstep.backup.s3;

import com.github.davidmoten.aws.lw.client.xml.XmlElement;
import com.github.davidmoten.aws.lw.client.xml.XmlParseException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// A server's reply.
///
/// @param headers by name, in any case
@SuppressWarnings("ArrayRecordComponent")
record Reply(int status, Map<String, String> headers, byte[] body) {
    /// Far more than a page of a list has. It bounds the parser's memory.
    private static final int ELEMENTS_MAX = 50_000;

    /// Returns a header, or an empty string.
    String header(String name) {
        return headers.getOrDefault(name, "");
    }

    /// Parses the body, or returns null if it is not a complete XML document.
    @Nullable
    XmlElement xml() {
        String text = new String(body, StandardCharsets.UTF_8).strip();
        // Entity declarations could expand without limit.
        if (!text.startsWith("<")
                || text.contains("<!")
                || text.chars().filter(c -> c == '<').count() > 2L * ELEMENTS_MAX) {
            return null;
        }
        try {
            return XmlElement.parse(text);
        } catch (XmlParseException | StackOverflowError _) {
            return null;
        }
    }

    /// Returns the text of an element's child, or an empty string.
    static String text(@Nullable XmlElement parent, String child) {
        List<XmlElement> found = parent == null ? List.of() : parent.childrenWithName(child);
        return found.isEmpty()
                ? ""
                : Objects.requireNonNullElse(found.getFirst().content(), "");
    }
}
