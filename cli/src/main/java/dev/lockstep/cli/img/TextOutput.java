package dev.lockstep.cli.img;

import java.util.Map;
import tools.jackson.databind.JsonNode;

/// Prints format-specific information as qemu-img does: one name and value per line, hyphens replaced
/// by spaces, indented by four spaces.
final class TextOutput {
    private static final String LEVEL = "    ";

    private TextOutput() {}

    /// Formats the members of an object.
    static String of(JsonNode object, int level) {
        StringBuilder text = new StringBuilder();
        for (Map.Entry<String, JsonNode> member : object.properties()) {
            add(text, level, member.getKey().replace('-', ' '), member.getValue());
        }
        return text.toString();
    }

    private static void add(StringBuilder text, int level, String name, JsonNode value) {
        text.append(LEVEL.repeat(level)).append(name).append(':');
        if (value.isValueNode()) {
            text.append(' ').append(value.asString()).append('\n');
            return;
        }
        text.append('\n');
        if (value.isObject()) {
            text.append(of(value, level + 1));
            return;
        }
        for (int i = 0; i < value.size(); i++) {
            add(text, level + 1, "[%d]".formatted(i), value.get(i));
        }
    }
}
