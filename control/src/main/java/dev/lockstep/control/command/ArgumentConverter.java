package dev.lockstep.control.command;

import dev.lockstep.block.open.Numbers;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Option.Text;
import dev.lockstep.block.open.Options;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.qmp.ArgumentType;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.Parameter;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.BooleanNode;
import tools.jackson.databind.node.LongNode;
import tools.jackson.databind.node.ObjectNode;

/// Converts command-line options such as `size=1G writable=on addr.type=unix` to QMP arguments. The
/// command's schema determines which strings become numbers or booleans.
@SuppressWarnings("InvalidBlockTag")
public final class ArgumentConverter {
    private ArgumentConverter() {}

    /// Converts an options tree. Does not check that required arguments are present.
    ///
    /// @throws IllegalArgumentException if a value does not match its type
    public static ObjectNode of(Structure command, Options typed) {
        return object(command, typed, "");
    }

    private static ObjectNode object(Structure structure, Options typed, String prefix) {
        ObjectNode object = (ObjectNode) JsonOptions.json(typed);
        for (Parameter member : structure.members()) {
            Option value = typed.values().get(member.name());
            if (value != null) {
                object.set(member.name(), json(member.type(), value, prefix + member.name()));
            }
        }
        return object;
    }

    private static JsonNode json(ArgumentType type, Option value, String path) {
        return switch (type) {
            case Structure structure when value instanceof Options tree -> object(structure, tree, path + ".");
            case ListOf list
            when value instanceof Options(Map<String, Option> items) -> array(list, List.copyOf(items.values()), path);
            case ListOf list when value instanceof Text -> array(list, List.of(value), path);
            case Parameter.Type plain
            when value instanceof Text(String text) ->
                switch (plain) {
                    case BOOLEAN -> BooleanNode.valueOf(parseBoolean(text, path));
                    case INTEGER -> LongNode.valueOf(number(text, path));
                    default -> JsonOptions.json(value);
                };
            default -> JsonOptions.json(value);
        };
    }

    private static ArrayNode array(ListOf list, List<Option> items, String path) {
        ArrayNode array = Json.array();
        items.forEach(item -> array.add(json(list.element(), item, path + "." + array.size())));
        return array;
    }

    private static boolean parseBoolean(String text, String path) {
        return switch (text) {
            case "on", "yes", "true", "y" -> true;
            case "off", "no", "false", "n" -> false;
            default ->
                throw new IllegalArgumentException(
                        "Parameter '%s' expects 'on' or 'off', not '%s'".formatted(path, text));
        };
    }

    private static long number(String text, String path) {
        try {
            return Numbers.bytes(text);
        } catch (IllegalArgumentException e) {
            throw new IllegalArgumentException("Parameter '%s': %s".formatted(path, e.getMessage()), e);
        }
    }
}
