package dev.lockstep.cli.img;

import java.io.StringWriter;
import java.util.Map;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.ObjectWriteContext;
import tools.jackson.core.PrettyPrinter;
import tools.jackson.core.json.JsonFactory;
import tools.jackson.core.util.DefaultIndenter;
import tools.jackson.core.util.DefaultPrettyPrinter;
import tools.jackson.core.util.Separators;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.BooleanNode;
import tools.jackson.databind.node.NumericNode;
import tools.jackson.databind.node.ObjectNode;

/// Prints JSON as qemu-img does: indented by four spaces, one item per line.
final class JsonOutput {
    /// A mapper is not needed, and would take 30 ms to create.
    private static final JsonFactory FACTORY = new JsonFactory();

    private static final DefaultIndenter INDENTER = new DefaultIndenter("    ", "\n");

    private JsonOutput() {}

    static String of(JsonNode tree) {
        Separators separators = Separators.createDefaultInstance().withObjectNameValueSpacing(Separators.Spacing.AFTER);
        DefaultPrettyPrinter printer = new DefaultPrettyPrinter(separators)
                .withObjectIndenter(INDENTER)
                .withArrayIndenter(INDENTER);
        StringWriter text = new StringWriter();
        try (JsonGenerator generator = FACTORY.createGenerator(
                new ObjectWriteContext.Base() {
                    @Override
                    public PrettyPrinter getPrettyPrinter() {
                        return printer;
                    }
                },
                text)) {
            write(tree, generator);
        }
        return text + "\n";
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
