package dev.lockstep.qmp;

import java.util.Optional;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The arguments of one command, already validated against its [Parameter]s: the required ones are
/// present, and all have their declared type.
public record Arguments(ObjectNode json) {
    /// Whether an optional argument was given.
    public boolean has(String name) {
        return json.has(name);
    }

    /// A required string.
    public String string(String name) {
        return json.required(name).stringValue(null);
    }

    /// Returns a string, or a default if it was omitted.
    public String string(String name, String otherwise) {
        return optionalString(name).orElse(otherwise);
    }

    /// An optional string.
    public Optional<String> optionalString(String name) {
        return Optional.ofNullable(json.get(name)).map(JsonNode::stringValue);
    }

    /// A required integer.
    public long integer(String name) {
        return json.required(name).longValue();
    }

    /// A required boolean.
    public boolean bool(String name) {
        return json.required(name).booleanValue();
    }

    /// Returns a boolean, or a default if it was omitted.
    public boolean bool(String name, boolean otherwise) {
        return json.has(name) ? bool(name) : otherwise;
    }
}
