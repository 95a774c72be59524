package dev.lockstep.cluster.catalog;

import com.fasterxml.jackson.annotation.JsonAutoDetect.Visibility;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Map;
import java.util.Optional;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.cfg.EnumFeature;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.ObjectNode;

/// Converts records to JSON and back. Unknown members are ignored, so that hosts can be upgraded one by one.
public final class RecordJson {
    private static final JsonMapper MAPPER = JsonMapper.builderWithJackson2Defaults()
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .enable(EnumFeature.WRITE_ENUMS_USING_TO_STRING, EnumFeature.READ_ENUMS_USING_TO_STRING)
            .changeDefaultVisibility(it -> it.withIsGetterVisibility(Visibility.NONE))
            .enable(EnumFeature.READ_UNKNOWN_ENUM_VALUES_USING_DEFAULT_VALUE)
            .build();

    private RecordJson() {}

    /// Converts a record to an object.
    public static ObjectNode tree(Record value) {
        return MAPPER.valueToTree(value);
    }

    /// Converts a record, an array of records or a plain value to JSON.
    public static JsonNode value(Object value) {
        return MAPPER.valueToTree(value);
    }

    /// Converts a record to one line of text.
    public static String text(Record value) {
        return Json.text(tree(value));
    }

    /// Converts a record to text, together with the members of its previous text that its type does not have.
    static String rewrite(String previous, Record value) {
        ObjectNode next = tree(value);
        try {
            JsonNode stored = Json.parse(previous);
            copyUnknown(stored, tree(read(stored, value.getClass())), next);
        } catch (IOException _) {
            // An invalid value is replaced as a whole.
        }
        return Json.text(next);
    }

    private static void copyUnknown(JsonNode stored, JsonNode known, ObjectNode next) {
        for (Map.Entry<String, JsonNode> member : stored.properties()) {
            if (!known.has(member.getKey())) {
                next.putIfAbsent(member.getKey(), member.getValue());
            } else if (next.get(member.getKey()) instanceof ObjectNode nested) {
                copyUnknown(member.getValue(), known.get(member.getKey()), nested);
            }
        }
    }

    /// Converts JSON to a record, to an array of records, or to a plain value.
    ///
    /// @throws IOException if it does not describe a valid record of that type
    public static <T> T read(JsonNode json, Class<T> type) throws IOException {
        if (type.isRecord() && !json.isObject()) {
            throw new IOException("it is not a JSON object");
        }
        try {
            return MAPPER.treeToValue(json, type);
        } catch (JacksonException e) {
            throw new IOException(e.getOriginalMessage(), e);
        }
    }

    /// Parses text as a record.
    ///
    /// @throws IOException if it does not describe a valid record of that type
    public static <T extends Record> T parse(String text, Class<T> type) throws IOException {
        return read(Json.parse(text), type);
    }

    /// Parses text as a record; empty if it does not describe a valid one of that type.
    public static <T extends Record> Optional<T> tryParse(String text, Class<T> type) {
        try {
            return Optional.of(parse(text, type));
        } catch (IOException _) {
            return Optional.empty();
        }
    }
}
