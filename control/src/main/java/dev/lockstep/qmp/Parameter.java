package dev.lockstep.qmp;

import tools.jackson.databind.JsonNode;

/// A parameter of a command, or a member of an object among its arguments. A command rejects
/// arguments that it has not declared.
///
/// @param meaning a description for the manual; may be empty
public record Parameter(String name, ArgumentType type, boolean optional, String meaning) {
    /// The built-in JSON types.
    public enum Type implements ArgumentType.Plain {
        /// A JSON string.
        STRING("string", "str"),
        /// A JSON number that fits a signed 64-bit integer.
        INTEGER("integer", "int"),
        /// Any JSON number.
        NUMBER("number", "number"),
        /// `true` or `false`.
        BOOLEAN("boolean", "bool"),
        /// A JSON object, passed on unchecked.
        OBJECT("object", "any"),
        /// A JSON array, passed on unchecked.
        ARRAY("array", "any"),
        /// Any JSON value.
        ANY("value", "any");

        private final String wireName;
        private final String schemaName;

        Type(String wireName, String schemaName) {
            this.wireName = wireName;
            this.schemaName = schemaName;
        }

        @Override
        public String schemaName() {
            return schemaName;
        }

        @Override
        public void check(String path, JsonNode value) throws QmpException {
            if (!accepts(value)) {
                throw new QmpException("Invalid parameter type for '%s', expected: %s".formatted(path, wireName));
            }
        }

        private boolean accepts(JsonNode value) {
            return switch (this) {
                case STRING -> value.isString();
                case INTEGER -> value.isIntegralNumber() && value.canConvertToLong();
                case NUMBER -> value.isNumber();
                case BOOLEAN -> value.isBoolean();
                case OBJECT -> value.isObject();
                case ARRAY -> value.isArray();
                case ANY -> true;
            };
        }
    }

    /// Returns an optional copy.
    Parameter asOptional() {
        return new Parameter(name, type, true, meaning);
    }

    /// A parameter that must be given.
    public static Parameter required(String name, Type type) {
        return new Parameter(name, type, false, "");
    }

    /// A parameter that may be omitted.
    public static Parameter optional(String name, Type type) {
        return new Parameter(name, type, true, "");
    }
}
