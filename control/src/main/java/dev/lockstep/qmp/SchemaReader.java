package dev.lockstep.qmp;

import dev.lockstep.qmp.ArgumentType.Choice;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import tools.jackson.databind.JsonNode;

/// Parses a reply to `query-qmp-schema` from Lockstep or QEMU.
final class SchemaReader {
    /// Limits the recursion, since types may contain themselves. No command nests deeper.
    private static final int DEPTH_MAX = 8;

    private final Map<String, JsonNode> entries = new HashMap<>();

    SchemaReader(JsonNode schema) {
        schema.forEach(entry -> entries.put(key(entry), entry));
    }

    /// Commands and types have separate name spaces.
    private static String key(JsonNode entry) {
        String name = entry.path("name").asString();
        return entry.path("meta-type").asString().equals("command") ? "command " + name : name;
    }

    Map<String, CommandType> commands() {
        Map<String, CommandType> commands = new TreeMap<>();
        entries.forEach((key, entry) -> {
            if (key.startsWith("command ")) {
                String name = entry.path("name").asString();
                String type = entry.path("arg-type").asString();
                commands.put(name, new CommandType(name, "", structure(type, 0)));
            }
        });
        return commands;
    }

    private ArgumentType type(String name, int depth) {
        JsonNode entry = entries.get(name);
        if (entry == null || depth > DEPTH_MAX) {
            return Parameter.Type.ANY;
        }
        return switch (entry.path("meta-type").asString()) {
            case "object" -> structure(name, depth);
            case "array" -> new ListOf(type(entry.path("element-type").asString(), depth + 1));
            case "enum" -> {
                List<String> words = new ArrayList<>();
                entry.path("values").forEach(word -> words.add(word.asString()));
                yield new Choice(name, words);
            }
            case "builtin" ->
                switch (entry.path("json-type").asString()) {
                    case "string" -> Parameter.Type.STRING;
                    case "int" -> Parameter.Type.INTEGER;
                    case "number" -> Parameter.Type.NUMBER;
                    case "boolean" -> Parameter.Type.BOOLEAN;
                    default -> Parameter.Type.ANY;
                };
            default -> Parameter.Type.ANY;
        };
    }

    /// Members of a union's variants are treated as optional.
    private Structure structure(String name, int depth) {
        JsonNode entry = entries.get(name);
        Map<String, Parameter> members = new TreeMap<>();
        if (entry != null) {
            entry.path("variants")
                    .forEach(variant -> structure(variant.path("type").asString(), depth + 1)
                            .members()
                            .forEach(member -> members.put(member.name(), member.asOptional())));
            for (JsonNode member : entry.path("members")) {
                String called = member.path("name").asString();
                members.put(
                        called,
                        new Parameter(
                                called, type(member.path("type").asString(), depth + 1), member.has("default"), ""));
            }
        }
        return new Structure(name, List.copyOf(members.values()), entry != null && entry.has("variants"));
    }
}
