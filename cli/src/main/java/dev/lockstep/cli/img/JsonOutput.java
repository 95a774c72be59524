package dev.lockstep.cli.img;

import dev.lockstep.cli.common.PrettyJson;
import java.util.Map;
import tools.jackson.core.JsonGenerator;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.BooleanNode;
import tools.jackson.databind.node.NumericNode;
import tools.jackson.databind.node.ObjectNode;

/// Prints JSON as qemu-img does: indented by four spaces, one item per line.
final class JsonOutput {
    private JsonOutput() {}

    static String of(JsonNode tree) {
        return PrettyJson.of("    ", generator -> write(tree, generator));
    }

    private static void write(JsonNode tree, JsonGenerator generator) {
        switch (tree) {
            case ObjectNode object -> {
                generator.writeStartObject();
                for (Map.Entry<String, JsonNode> member : object.properties()) {
                    generator.writeName(member.getKey());
                    write(member.getValue(), generator);
                }
                generator.writeEndObject();
            }
            case ArrayNode array -> {
                generator.writeStartArray();
                for (JsonNode item : array) {
                    write(item, generator);
                }
                generator.writeEndArray();
            }
            case BooleanNode bool -> generator.writeBoolean(bool.booleanValue());
            case NumericNode number -> generator.writeNumber(number.asString());
            default -> generator.writeString(tree.stringValue(null));
        }
    }
}
