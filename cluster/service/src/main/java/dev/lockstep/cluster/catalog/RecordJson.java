package dev.lockstep.cluster.catalog;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonProcessingException;
import com.fasterxml.jackson.databind.BeanProperty;
import com.fasterxml.jackson.databind.DeserializationContext;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.JsonDeserializer;
import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.MapperFeature;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.SerializerProvider;
import com.fasterxml.jackson.databind.deser.ContextualDeserializer;
import com.fasterxml.jackson.databind.json.JsonMapper;
import com.fasterxml.jackson.databind.module.SimpleModule;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.ser.std.StdSerializer;
import com.fasterxml.jackson.databind.type.TypeFactory;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.Map;
import java.util.Optional;

/// Converts records to JSON and back. Unknown members are ignored, so that hosts can be upgraded one by one.
///
/// @hidden
public final class RecordJson {
    private static final JsonMapper MAPPER = JsonMapper.builder()
            .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
            .disable(MapperFeature.AUTO_DETECT_IS_GETTERS)
            .enable(SerializationFeature.WRITE_ENUMS_USING_TO_STRING)
            .enable(DeserializationFeature.READ_ENUMS_USING_TO_STRING)
            .enable(DeserializationFeature.READ_UNKNOWN_ENUM_VALUES_USING_DEFAULT_VALUE)
            .addModule(new SimpleModule()
                    .addSerializer(new OptionalWriter())
                    .addDeserializer(Optional.class, new OptionalReader(TypeFactory.unknownType())))
            .build();

    private RecordJson() {}

    /// Writes the content of an [Optional], or null.
    private static final class OptionalWriter extends StdSerializer<Optional<?>> {
        private static final long serialVersionUID = 1;

        OptionalWriter() {
            super(Optional.class, false);
        }

        @Override
        public void serialize(Optional<?> value, JsonGenerator out, SerializerProvider provider) throws IOException {
            provider.defaultSerializeValue(value.orElse(null), out);
        }
    }

    /// Reads an [Optional] component, which is empty if its member is null or absent.
    private static final class OptionalReader extends JsonDeserializer<Optional<?>> implements ContextualDeserializer {
        private final JavaType content;

        OptionalReader(JavaType content) {
            this.content = content;
        }

        @Override
        public JsonDeserializer<?> createContextual(DeserializationContext context, BeanProperty property) {
            return new OptionalReader(context.getContextualType().containedTypeOrUnknown(0));
        }

        @Override
        public Optional<?> deserialize(JsonParser parser, DeserializationContext context) throws IOException {
            return Optional.ofNullable(context.readValue(parser, content));
        }

        @Override
        public Optional<?> getNullValue(DeserializationContext context) {
            return Optional.empty();
        }
    }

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
        } catch (JsonProcessingException e) {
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
