package dev.lockstep.cli.qmp;

import static java.util.stream.Collectors.groupingBy;
import static java.util.stream.Collectors.joining;
import static java.util.stream.Collectors.mapping;

import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import dev.lockstep.qmp.Parameter;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/// An argument of a command or a member of a reply, as `docs/qmp.md` shows it.
///
/// @param meaning empty if the name explains itself
/// @param members those of an object, or of each object in a list
record Field(String name, String type, String meaning, List<Field> members) {
    static Field of(Parameter argument) {
        List<Parameter> members = switch (argument.type()) {
            case Structure object -> object.members();
            case ListOf(Structure object) -> object.members();
            default -> List.of();
        };
        return new Field(
                argument.name(),
                argument.type().words().replace("|", " or ") + (argument.optional() ? ", optional" : ""),
                argument.meaning(),
                members.stream().map(Field::of).toList());
    }

    /// Returns a sentence if the fields need no explanation, and otherwise a list.
    static String describe(String title, List<Field> fields) {
        return fields.stream().allMatch(Field::isBare)
                ? "%s %s.\n".formatted(title, namesByType(fields))
                : "%s\n\n%s".formatted(title, list(fields, ""));
    }

    Field withMeaning(String text) {
        return new Field(name, type, text, members);
    }

    private boolean isBare() {
        return meaning.isEmpty() && members.isEmpty();
    }

    /// Returns a Markdown list whose first item has the fields that need no explanation.
    private static String list(List<Field> fields, String indent) {
        StringBuilder text = new StringBuilder();
        List<Field> bare = fields.stream().filter(Field::isBare).toList();
        if (!bare.isEmpty()) {
            text.append("%s- %s\n".formatted(indent, namesByType(bare)));
        }
        for (Field field : fields) {
            if (!field.isBare()) {
                String meaning = field.meaning.isEmpty() ? "" : ": " + field.meaning;
                text.append("%s- `%s` (%s)%s\n".formatted(indent, field.name, field.type, meaning));
                text.append(list(field.members, indent + "  "));
            }
        }
        return text.toString();
    }

    private static String namesByType(List<Field> fields) {
        Map<String, String> names = fields.stream()
                .collect(groupingBy(
                        Field::type, LinkedHashMap::new, mapping(field -> "`" + field.name + "`", joining(", "))));
        return names.entrySet().stream()
                .map(entry -> "%s (%s)".formatted(entry.getValue(), entry.getKey()))
                .collect(joining("; "));
    }
}
