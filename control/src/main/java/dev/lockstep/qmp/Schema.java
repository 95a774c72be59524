package dev.lockstep.qmp;

import com.fasterxml.jackson.databind.node.ArrayNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.qmp.ArgumentType.Choice;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.ArgumentType.TextOr;
import java.util.Collection;
import java.util.HashSet;
import java.util.List;
import java.util.Set;

/// Builds the reply to `query-qmp-schema` in QEMU's format. Unlike QEMU's, its type names are
/// readable, and every return type is `any`.
final class Schema {
    private final ArrayNode entries = Json.array();
    private final Set<String> described = new HashSet<>();

    private Schema() {}

    static ArrayNode of(Collection<CommandType> commands, Collection<String> events) {
        Schema schema = new Schema();
        for (CommandType command : commands) {
            schema.describe(command.arguments());
            schema.entries
                    .addObject()
                    .put("name", command.name())
                    .put("meta-type", "command")
                    .put("arg-type", command.arguments().schemaName())
                    .put("ret-type", Parameter.Type.ANY.schemaName());
        }
        schema.describe(Parameter.Type.ANY);
        for (String event : events) {
            schema.entries
                    .addObject()
                    .put("name", event)
                    .put("meta-type", "event")
                    .put("arg-type", Parameter.Type.ANY.schemaName());
        }
        return schema.entries;
    }

    private void describe(ArgumentType type) {
        if (!described.add(type.schemaName())) {
            return;
        }
        ObjectNode entry = Json.object().put("name", type.schemaName());
        switch (type) {
            case ArgumentType.Plain plain -> entry.put("meta-type", "builtin").put("json-type", jsonType(plain));
            case Choice choice -> {
                entry.put("meta-type", "enum");
                ArrayNode members = entry.putArray("members");
                choice.constants().forEach(word -> members.addObject().put("name", word));
                ArrayNode values = entry.putArray("values");
                choice.constants().forEach(values::add);
            }
            case ListOf list -> {
                describe(list.element());
                entry.put("meta-type", "array")
                        .put("element-type", list.element().schemaName());
            }
            case TextOr either -> {
                entry.put("meta-type", "alternate");
                ArrayNode members = entry.putArray("members");
                for (ArgumentType one : List.of(Parameter.Type.STRING, either.object())) {
                    describe(one);
                    members.addObject().put("type", one.schemaName());
                }
            }
            case Structure structure -> {
                entry.put("meta-type", "object");
                if (structure.open()) {
                    entry.put("tag", structure.members().getFirst().name()).putArray("variants");
                }
                ArrayNode members = entry.putArray("members");
                for (Parameter member : structure.members()) {
                    describe(member.type());
                    ObjectNode one = members.addObject()
                            .put("name", member.name())
                            .put("type", member.type().schemaName());
                    if (member.optional()) {
                        one.putNull("default");
                    }
                }
            }
        }
        entries.add(entry);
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
