package dev.lockstep.qmp;

import dev.lockstep.qmp.ArgumentType.Choice;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.ArgumentType.TextOr;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Builds the reply to `query-qmp-schema` in QEMU's format. Unlike QEMU's, its type names are
/// readable, and every return type is `any`.
///
/// A type is identified by its definition. If a command, an event or a different type has its name, it gets a number,
/// as in `Type-2`.
final class Schema {
    private final ArrayNode entries = Json.array();

    /// The definition that has each name.
    private final Map<String, ObjectNode> definitions = new HashMap<>();

    private Schema() {}

    static ArrayNode of(Collection<CommandType> commands, Collection<String> events) {
        Schema schema = new Schema();
        commands.forEach(command -> schema.definitions.put(command.name(), Json.object()));
        events.forEach(event -> schema.definitions.put(event, Json.object()));
        String any = schema.describe(Parameter.Type.ANY);
        for (CommandType command : commands) {
            String arguments = schema.describe(command.arguments());
            schema.add(command.name())
                    .put("meta-type", "command")
                    .put("arg-type", arguments)
                    .put("ret-type", any);
        }
        events.forEach(event -> schema.add(event).put("meta-type", "event").put("arg-type", any));
        return schema.entries;
    }

    private ObjectNode add(String name) {
        return entries.addObject().put("name", name);
    }

    /// Adds a type unless the schema has it, and returns its name there.
    private String describe(ArgumentType type) {
        ObjectNode definition = define(type);
        String name = type.schemaName();
        for (int number = 2; !definitions.getOrDefault(name, definition).equals(definition); number++) {
            name = type.schemaName() + "-" + number;
        }
        if (definitions.putIfAbsent(name, definition) == null) {
            add(name).setAll(definition);
        }
        return name;
    }

    /// Returns a type's entry without its name, and adds the types that it refers to.
    private ObjectNode define(ArgumentType type) {
        ObjectNode entry = Json.object();
        switch (type) {
            case ArgumentType.Plain plain -> entry.put("meta-type", "builtin").put("json-type", jsonType(plain));
            case Choice choice -> {
                entry.put("meta-type", "enum");
                ArrayNode members = entry.putArray("members");
                choice.constants().forEach(word -> members.addObject().put("name", word));
                ArrayNode values = entry.putArray("values");
                choice.constants().forEach(values::add);
            }
            case ListOf list -> entry.put("meta-type", "array").put("element-type", describe(list.element()));
            case TextOr either -> {
                entry.put("meta-type", "alternate");
                ArrayNode members = entry.putArray("members");
                for (ArgumentType one : List.of(Parameter.Type.STRING, either.object())) {
                    members.addObject().put("type", describe(one));
                }
            }
            case Structure structure -> {
                entry.put("meta-type", "object");
                if (structure.open()) {
                    entry.put("tag", structure.members().getFirst().name()).putArray("variants");
                }
                ArrayNode members = entry.putArray("members");
                for (Parameter member : structure.members()) {
                    ObjectNode one =
                            members.addObject().put("name", member.name()).put("type", describe(member.type()));
                    if (member.optional()) {
                        one.putNull("default");
                    }
                }
            }
        }
        return entry;
    }

    private static String jsonType(ArgumentType.Plain plain) {
        return switch (plain.schemaName()) {
            case "str" -> "string";
            case "bool" -> "boolean";
            case "any" -> "value";
            default -> plain.schemaName();
        };
    }
}
