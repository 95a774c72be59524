package dev.lockstep.image;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.BooleanNode;
import com.fasterxml.jackson.databind.node.LongNode;
import com.fasterxml.jackson.databind.node.NullNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import com.fasterxml.jackson.databind.node.TextNode;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/// Makes a tree of options of a JSON object, and the other way round; whose keys may be dotted as
/// well as nested.
public final class JsonOptions {
    private JsonOptions() {}

    /// Reads a text.
    ///
    /// @throws IllegalArgumentException with one sentence if it is no JSON object
    public static Options parse(String text) {
        try {
            return of(Json.parse(text));
        } catch (IOException e) {
            // Of a text that ends too early it tells at length where that began.
            String reason = String.valueOf(e.getMessage()).replaceFirst(" \\(start marker.*", "");
            throw new IllegalArgumentException("'%s' is not valid JSON: %s".formatted(text, reason));
        }
    }

    /// The tree of an object.
    ///
    /// @throws IllegalArgumentException if it is something else
    public static Options of(JsonNode json) {
        if (!json.isObject()) {
            throw new IllegalArgumentException("'%s' is not a JSON object".formatted(json));
        }
        Options tree = Options.EMPTY;
        for (Map.Entry<String, JsonNode> property : json.properties()) {
            tree = tree.with(property.getKey(), value(property.getValue()));
        }
        return tree;
    }

    /// The text of a tree, from which [#parse] reads the same.
    public static String text(Options tree) {
        return json(tree).toString();
    }

    /// The value as JSON.
    public static JsonNode json(Option option) {
        return switch (option) {
            case Options tree -> {
                ObjectNode object = Json.object();
                tree.values().forEach((key, value) -> object.set(key, json(value)));
                yield object;
            }
            case Option.Items(List<Option> values) -> {
                ArrayNode array = Json.array();
                values.forEach(value -> array.add(json(value)));
                yield array;
            }
            case Option.Text(String text) -> TextNode.valueOf(text);
            case Option.Whole(long number) -> LongNode.valueOf(number);
            case Option.Truth(boolean truth) -> BooleanNode.valueOf(truth);
            case Option.Nothing _ -> NullNode.getInstance();
        };
    }

    /// What a value is as an option.
    public static Option value(JsonNode json) {
        return switch (json.getNodeType()) {
            case OBJECT -> of(json);
            case ARRAY -> {
                List<Option> items = new ArrayList<>();
                json.forEach(item -> items.add(value(item)));
                yield new Option.Items(items);
            }
            case BOOLEAN -> new Option.Truth(json.booleanValue());
            case NULL -> new Option.Nothing();
            case NUMBER ->
                json.canConvertToLong() && json.isIntegralNumber()
                        ? new Option.Whole(json.longValue())
                        : new Option.Text(json.asText());
            default -> new Option.Text(json.asText());
        };
    }
}
