package dev.lockstep.qmp;

import dev.lockstep.qmp.ArgumentType.Structure;
import java.util.Map;
import tools.jackson.databind.JsonNode;

/// The name, description and arguments of a command.
///
/// @param summary a description for the manual; may be empty
public record CommandType(String name, String summary, Structure arguments) {
    /// Returns the commands in a reply to `query-qmp-schema`, by name. Also reads QEMU's schema.
    public static Map<String, CommandType> ofSchema(JsonNode schema) {
        return new SchemaReader(schema).commands();
    }
}
