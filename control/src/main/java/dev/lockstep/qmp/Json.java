package dev.lockstep.qmp;

import dev.lockstep.block.Budgets;
import java.io.IOException;
import java.util.Map;
import tools.jackson.core.JacksonException;
import tools.jackson.core.StreamReadConstraints;
import tools.jackson.core.StreamReadFeature;
import tools.jackson.core.StreamWriteConstraints;
import tools.jackson.core.json.JsonFactory;
import tools.jackson.core.json.JsonReadFeature;
import tools.jackson.core.json.JsonWriteFeature;
import tools.jackson.core.util.JsonRecyclerPools;
import tools.jackson.databind.DeserializationFeature;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.json.JsonMapper;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.JsonNodeFactory;
import tools.jackson.databind.node.ObjectNode;

/// QMP's dialect of JSON: input may use single quotes, keys are unique, and output is ASCII that
/// ends with CRLF.
///
/// Peers and stored files depend on Jackson 2's defaults: the order of members, and enums by name.
///
/// Accessors such as [JsonNode#asLong()] throw the unchecked [JacksonException] for a value of another type. A reader
/// of files or of foreign input catches it beside [IOException], or passes a default.
public final class Json {
    /// The deepest nesting that is parsed. Replies nest one level for each image of a backing chain.
    static final int NESTING_MAX = 1024 + 64;

    /// Initialized lazily: a mapper takes 30 ms to create, and building a tree does not need one.
    private static final class Mapper {
        static final JsonMapper MAPPER = JsonMapper.builder(JsonFactory.builderWithJackson2Defaults()
                        // By default, each virtual thread would allocate and keep its own buffers.
                        // This pool takes no lock, and has a set for each thread that parses at the same time.
                        .recyclerPool(JsonRecyclerPools.newConcurrentDequePool())
                        .streamReadConstraints(StreamReadConstraints.builder()
                                .maxNestingDepth(NESTING_MAX)
                                .build())
                        .streamWriteConstraints(StreamWriteConstraints.builder()
                                .maxNestingDepth(Integer.MAX_VALUE)
                                .build())
                        .enable(StreamReadFeature.STRICT_DUPLICATE_DETECTION)
                        .enable(JsonReadFeature.ALLOW_SINGLE_QUOTES)
                        .enable(JsonWriteFeature.ESCAPE_NON_ASCII)
                        .build())
                .configureForJackson2()
                .enable(DeserializationFeature.FAIL_ON_TRAILING_TOKENS)
                .build();

        /// Unlike [JsonNode#toString], it has no limit on nesting.
        static final ObjectWriter UNESCAPED = MAPPER.writer().without(JsonWriteFeature.ESCAPE_NON_ASCII);

        private Mapper() {}
    }

    private Json() {}

    /// A new, empty object.
    public static ObjectNode object() {
        return JsonNodeFactory.instance.objectNode();
    }

    /// A new, empty array.
    public static ArrayNode array() {
        return JsonNodeFactory.instance.arrayNode();
    }

    /// Converts a record to an object.
    public static ObjectNode of(Record value) {
        return Mapper.MAPPER.valueToTree(value);
    }

    /// Converts a map to an object.
    public static ObjectNode of(Map<String, ?> members) {
        return Mapper.MAPPER.valueToTree(members);
    }

    /// Parses one document.
    ///
    /// @throws IOException with a short reason if it is invalid
    static JsonNode parse(byte[] bytes, int length) throws IOException {
        try {
            return Mapper.MAPPER.readTree(bytes, 0, length);
        } catch (JacksonException e) {
            throw new IOException(e.getOriginalMessage(), e);
        }
    }

    /// Parses one document from a string.
    ///
    /// @throws IOException with a short reason if it is invalid
    public static JsonNode parse(String text) throws IOException {
        try {
            return Mapper.MAPPER.readTree(text);
        } catch (JacksonException e) {
            throw new IOException(e.getOriginalMessage(), e);
        }
    }

    /// Checks the size of a command or an option before it is parsed. Each comma, dot and opening bracket counts as a
    /// value.
    ///
    /// @throws IllegalArgumentException if the values could fill the heap
    public static void checkValueCount(String text) {
        if (text.length() > Budgets.OPTION_VALUES
                && text.chars().filter(it -> ",.{[".indexOf(it) >= 0).count() > Budgets.OPTION_VALUES) {
            throw new IllegalArgumentException(
                    "a command or option can have at most %d keys and list items; split it, or give the process more memory"
                            .formatted(Budgets.OPTION_VALUES));
        }
    }

    /// Serializes a document as one line.
    public static String text(JsonNode document) {
        return Mapper.UNESCAPED.writeValueAsString(document);
    }

    /// Serializes a message for sending.
    static byte[] line(JsonNode document) {
        byte[] bytes = Mapper.MAPPER.writeValueAsBytes(document);
        byte[] line = new byte[bytes.length + 2];
        System.arraycopy(bytes, 0, line, 0, bytes.length);
        line[bytes.length] = '\r';
        line[bytes.length + 1] = '\n';
        return line;
    }
}
