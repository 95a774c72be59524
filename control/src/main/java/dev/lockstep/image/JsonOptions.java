package dev.lockstep.image;

import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.BooleanNode;
import tools.jackson.databind.node.LongNode;
import tools.jackson.databind.node.NullNode;
import tools.jackson.databind.node.ObjectNode;
import tools.jackson.databind.node.StringNode;

/// Converts between JSON objects and options trees. JSON keys may be dotted as well as nested.
public final class JsonOptions {
    private JsonOptions() {}

    /// Parses JSON text.
    ///
    /// @throws IllegalArgumentException if it is not a JSON object
    public static Options parse(String text) {
        Json.checkValueCount(text);
        try {
            return of(Json.parse(text));
        } catch (IOException e) {
            // For truncated input, Jackson appends a long description of where the value began.
            String reason = String.valueOf(e.getMessage()).replaceFirst(" \\(start marker.*", "");
            throw new IllegalArgumentException("'%s' is not valid JSON: %s".formatted(text, reason));
        }
    }

    /// Converts a JSON object.
    ///
    /// @throws IllegalArgumentException if the value is not an object
    public static Options of(JsonNode json) {
        if (!json.isObject()) {
            throw new IllegalArgumentException("'%s' is not a JSON object".formatted(json));
        }
        Options.Builder tree = new Options.Builder(Options.EMPTY);
        json.forEachEntry((key, value) -> tree.put(key, value(value)));
        return tree.build();
    }

    /// Serializes a tree so that [#parse] restores it.
    public static String text(Options tree) {
        return Json.text(json(tree));
    }

    /// Converts an option to JSON.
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
            case Option.Text(String text) -> StringNode.valueOf(text);
            case Option.Whole(long number) -> LongNode.valueOf(number);
            case Option.Bool bool -> BooleanNode.valueOf(bool.value());
            case Option.Nothing _ -> NullNode.getInstance();
        };
    }

    /// Converts a JSON value to an option.
    public static Option value(JsonNode json) {
        return switch (json.getNodeType()) {
            case OBJECT -> of(json);
            case ARRAY -> {
                List<Option> items = new ArrayList<>();
                json.forEach(item -> items.add(value(item)));
                yield new Option.Items(items);
            }
            case BOOLEAN -> new Option.Bool(json.booleanValue());
            case NULL -> new Option.Nothing();
            case NUMBER ->
                json.canConvertToLong() && json.isIntegralNumber()
                        ? new Option.Whole(json.longValue())
                        : new Option.Text(json.asString());
            default -> new Option.Text(json.asString());
        };
    }
}
