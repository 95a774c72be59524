package dev.lockstep.qmp;

import java.util.List;
import tools.jackson.databind.JsonNode;

/// The type of a command argument.
public sealed interface ArgumentType {
    /// Returns the type's name in the schema.
    String schemaName();

    /// Returns the type as it is shown in help, such as `str` or `safe|hard`.
    default String words() {
        return schemaName();
    }

    /// Validates a value.
    ///
    /// @param path the argument's dotted name, such as `addr.type`
    /// @throws QmpException with QEMU's message if the value does not match
    void check(String path, JsonNode value) throws QmpException;

    /// A built-in JSON type.
    non-sealed interface Plain extends ArgumentType {}

    /// An enumeration of strings.
    record Choice(String schemaName, List<String> constants) implements ArgumentType {
        /// Copies the list.
        public Choice {
            constants = List.copyOf(constants);
        }

        @Override
        public String words() {
            return String.join("|", constants);
        }

        @Override
        public void check(String path, JsonNode value) throws QmpException {
            Parameter.Type.STRING.check(path, value);
            if (!constants.contains(value.stringValue(null))) {
                throw new QmpException(
                        "Parameter '%s' does not accept value '%s'".formatted(path, value.stringValue(null)));
            }
        }
    }

    /// An array whose elements have one type.
    record ListOf(ArgumentType element) implements ArgumentType {
        @Override
        public String schemaName() {
            return "[%s]".formatted(element.schemaName());
        }

        @Override
        public String words() {
            return "[%s]".formatted(element.words());
        }

        @Override
        public void check(String path, JsonNode value) throws QmpException {
            Parameter.Type.ARRAY.check(path, value);
            for (int index = 0; index < value.size(); index++) {
                element.check("%s[%d]".formatted(path, index), value.get(index));
            }
        }
    }

    /// An object, or a string that refers to one.
    record TextOr(Structure object) implements ArgumentType {
        @Override
        public String schemaName() {
            return object.schemaName() + "OrStr";
        }

        @Override
        public String words() {
            return "str|object";
        }

        @Override
        public void check(String path, JsonNode value) throws QmpException {
            if (!value.isString()) {
                object.check(path, value);
            }
        }
    }

    /// An object with named members.
    ///
    /// @param open whether members that are not listed are allowed; a driver validates those itself
    record Structure(String schemaName, List<Parameter> members, boolean open) implements ArgumentType {
        /// Copies the list.
        public Structure {
            members = List.copyOf(members);
        }

        @Override
        public String words() {
            return "object";
        }

        @Override
        public void check(String path, JsonNode value) throws QmpException {
            Parameter.Type.OBJECT.check(path, value);
            String prefix = path.isEmpty() ? "" : path + ".";
            for (Parameter member : members) {
                JsonNode found = value.get(member.name());
                if (found != null) {
                    member.type().check(prefix + member.name(), found);
                } else if (!member.optional()) {
                    throw new QmpException("Parameter '%s' is missing".formatted(prefix + member.name()));
                }
            }
            for (var property : value.properties()) {
                String name = property.getKey();
                if (!open && members.stream().noneMatch(member -> member.name().equals(name))) {
                    throw new QmpException("Parameter '%s' is unexpected".formatted(prefix + name));
                }
            }
        }
    }
}
