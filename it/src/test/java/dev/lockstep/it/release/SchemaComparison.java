package dev.lockstep.it.release;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Compares two replies to `query-qmp-schema` by their structure. The names of types mean nothing, as in QEMU.
final class SchemaComparison {
    private final Map<String, JsonNode> released;
    private final Map<String, JsonNode> current;
    private final List<String> breaks = new ArrayList<>();

    private SchemaComparison(JsonNode released, JsonNode current) {
        this.released = index(released, "name");
        this.current = index(current, "name");
    }

    /// Lists what a client of the released schema would miss in the current one, as `PATH: CHANGE`. Additions are not
    /// listed, except for required members.
    static List<String> breaks(JsonNode released, JsonNode current) {
        SchemaComparison comparison = new SchemaComparison(released, current);
        comparison.released.forEach((name, entry) -> {
            if (entry.has("arg-type")) {
                comparison.compare(name, entry, comparison.current.get(name));
            }
        });
        return comparison.breaks;
    }

    private void compare(String path, JsonNode before, @Nullable JsonNode after) {
        if (after == null) {
            breaks.add(path + ": removed");
        } else if (kind(before).equals("alternate") || kind(after).equals("alternate")) {
            Map<String, JsonNode> accepted = alternatives(after, current);
            alternatives(before, released)
                    .forEach((kind, type) -> compare(path + "|" + kind, type, accepted.get(kind)));
        } else if (!kind(before).equals(kind(after))) {
            breaks.add("%s: was %s, is %s".formatted(path, kind(before), kind(after)));
        } else {
            switch (kind(before)) {
                case "command" -> {
                    follow(path, before, after, "arg-type");
                    follow(path + "()", before, after, "ret-type");
                }
                case "event" -> follow(path, before, after, "arg-type");
                case "array" -> follow(path + "[]", before, after, "element-type");
                case "enum" -> compareValues(path, before, after);
                case "object" -> {
                    compareMembers(path, before, after);
                    compareVariants(path, before, after);
                }
                default -> {}
            }
        }
    }

    /// Compares the types that two entries name under a key.
    private void follow(String path, JsonNode before, JsonNode after, String key) {
        compare(path, resolve(before, key, released), resolve(after, key, current));
    }

    /// An enumeration lists its values twice, and a client may read either list.
    private void compareValues(String path, JsonNode before, JsonNode after) {
        List<JsonNode> values = after.path("values").valueStream().toList();
        Map<String, JsonNode> members = index(after.path("members"), "name");
        for (JsonNode value : before.path("values")) {
            if (!values.contains(value) || !members.containsKey(value.asString())) {
                breaks.add("%s: lacks the value %s".formatted(path, value.asString()));
            }
        }
    }

    private void compareMembers(String path, JsonNode before, JsonNode after) {
        Map<String, JsonNode> known = index(before.path("members"), "name");
        Map<String, JsonNode> present = index(after.path("members"), "name");
        compareEach(path + ".", known, present);
        present.forEach((name, member) -> {
            JsonNode earlier = known.get(name);
            if (!member.has("default") && (earlier == null || earlier.has("default"))) {
                breaks.add("%s.%s: is now required".formatted(path, name));
            }
        });
    }

    private void compareVariants(String path, JsonNode before, JsonNode after) {
        if (before.has("tag") && !before.path("tag").equals(after.path("tag"))) {
            breaks.add("%s: lacks the tag %s".formatted(path, before.path("tag").asString()));
        }
        compareEach(path + "=", index(before.path("variants"), "case"), index(after.path("variants"), "case"));
    }

    private void compareEach(String prefix, Map<String, JsonNode> before, Map<String, JsonNode> after) {
        before.forEach((name, part) -> {
            JsonNode present = after.get(name);
            compare(
                    prefix + name,
                    resolve(part, "type", released),
                    present == null ? null : resolve(present, "type", current));
        });
    }

    /// Returns the branches of an alternate by their kinds. Any other type is its own only branch.
    private static Map<String, JsonNode> alternatives(JsonNode type, Map<String, JsonNode> schema) {
        Map<String, JsonNode> branches = new TreeMap<>();
        if (kind(type).equals("alternate")) {
            type.path("members").forEach(it -> branches.putAll(alternatives(resolve(it, "type", schema), schema)));
        } else {
            branches.put(kind(type), type);
        }
        return branches;
    }

    private static String kind(JsonNode entry) {
        return entry.path(entry.has("json-type") ? "json-type" : "meta-type").asString();
    }

    private static JsonNode resolve(JsonNode entry, String key, Map<String, JsonNode> schema) {
        return Objects.requireNonNull(schema.get(entry.path(key).asString()), () -> entry + " names an undefined type");
    }

    private static Map<String, JsonNode> index(JsonNode entries, String key) {
        Map<String, JsonNode> byName = new TreeMap<>();
        for (JsonNode entry : entries) {
            if (byName.put(entry.path(key).asString(), entry) != null) {
                throw new IllegalArgumentException("two entries have the name of " + entry);
            }
        }
        return byName;
    }
}
