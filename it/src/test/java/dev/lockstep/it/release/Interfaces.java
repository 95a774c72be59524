package dev.lockstep.it.release;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.it.Monitor;
import dev.lockstep.it.Releases;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Set;
import java.util.TreeSet;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import tools.jackson.databind.JsonNode;

/// Collects the names that servers show to other programs, and compares them with `it/api/RELEASE-interfaces.txt`.
///
/// Additions pass. A comparison leaves the collected names in `target/interfaces-KIND.txt`, from which a release's
/// list is made.
final class Interfaces {
    /// The names of the test's hosts, volumes and guests, and IDs. As a member or a part of a key, each counts as `*`.
    private static final Pattern INSTANCE = Pattern.compile("alpha|bravo|charlie|vm\\d+|web.*|[0-9a-f-]{8,}");

    /// The members whose values are constants.
    private static final Set<String> ENUMS =
            Set.of("health", "kind", "mode", "phase", "request", "requested", "role", "severity", "state");

    private final Set<String> seen = new TreeSet<>();

    /// Collects a server's commands, arguments, events, status keys and metric names with their labels.
    void observe(String kind, String address, String status, String metrics) throws IOException {
        try (Monitor monitor = new Monitor(address)) {
            monitor.execute("query-commands", "{}")
                    .findValuesAsString("name")
                    .forEach(name -> seen.add(kind + " command " + name));
            addSchema(kind, monitor.execute("query-qmp-schema", "{}"));
            addKeys(kind + " key " + status + " ", monitor.execute(status, "{}"));
        }
        try (InputStream page =
                URI.create("http://%s/metrics".formatted(metrics)).toURL().openStream()) {
            for (String line : new String(page.readAllBytes(), StandardCharsets.UTF_8).split("\n", -1)) {
                if (line.startsWith("lockstep_")) {
                    String name = kind + " metric " + line.replaceFirst("[{ ].*", "");
                    seen.add(name);
                    Pattern.compile("[{,](\\w+)=\"")
                            .matcher(line)
                            .results()
                            .forEach(label -> seen.add(name + " " + label.group(1)));
                }
            }
        }
    }

    private void addSchema(String kind, JsonNode schema) {
        Map<String, JsonNode> types = new HashMap<>();
        schema.forEach(type -> types.put(type.path("name").asString(), type));
        for (JsonNode entry : schema) {
            String name = entry.path("name").asString();
            if (entry.path("meta-type").asString().equals("event")) {
                seen.add(kind + " event " + name);
            } else if (entry.has("arg-type")
                    && (kind.matches("daemon|cluster") || name.matches("(colo|hub|x-host)-.*"))) {
                JsonNode arguments = types.getOrDefault(entry.path("arg-type").asString(), entry);
                arguments
                        .path("members")
                        .forEach(member -> seen.add("%s argument %s %s"
                                .formatted(kind, name, member.path("name").asString())));
                if (kind.equals("cluster")) {
                    addType(name + " ", arguments, types);
                }
            }
        }
    }

    /// Collects the JSON types of a cluster command's arguments, their constants, and which of them are required.
    private void addType(String path, JsonNode type, Map<String, JsonNode> types) {
        switch (type.path("meta-type").asString()) {
            case "builtin" ->
                seen.add("cluster type " + path + " " + type.path("json-type").asString());
            case "enum" -> type.path("values").forEach(value -> seen.add("cluster type " + path + " " + value));
            case "array" ->
                addType(
                        path + "[]",
                        types.getOrDefault(type.path("element-type").asString(), type),
                        types);
            default -> {
                for (JsonNode member : type.path("members")) {
                    String name = path + "." + member.path("name").asString();
                    if (member.has("name") && !member.has("default")) {
                        seen.add("cluster requires " + name);
                    }
                    addType(name, types.getOrDefault(member.path("type").asString(), member), types);
                }
            }
        }
    }

    private void addKeys(String prefix, JsonNode value) {
        if (value.isArray()) {
            value.forEach(element -> addKeys(prefix, element));
        }
        for (Map.Entry<String, JsonNode> member : value.properties()) {
            seen.add(prefix + member.getKey());
            addKeys(prefix + member.getKey() + ".", member.getValue());
        }
    }

    /// Collects the members of a cluster command's reply, with their JSON types and constants.
    void addReply(String command, JsonNode reply) {
        addMembers("cluster reply " + command + " ", reply);
    }

    /// Collects a key of etcd, with the members of its value.
    void addStored(String key, JsonNode value) {
        List<String> parts =
                Stream.of(key.split("/", -1)).map(Interfaces::generalise).toList();
        String name = "cluster etcd " + String.join("/", parts);
        seen.add(name);
        addMembers(name + " ", value);
    }

    private void addMembers(String path, JsonNode value) {
        if (value.isArray()) {
            value.forEach(element -> addMembers(path + "[]", element));
        }
        for (Map.Entry<String, JsonNode> member : value.properties()) {
            String name = path + "." + generalise(member.getKey());
            JsonNode content = member.getValue();
            seen.add(name);
            if (content.isString() && ENUMS.contains(member.getKey())) {
                seen.add(name + " " + content);
            } else if (!content.isNull()) {
                seen.add(name + " " + content.getNodeType().name().toLowerCase(Locale.ROOT));
            }
            addMembers(name, content);
        }
    }

    private static String generalise(String name) {
        return INSTANCE.matcher(name).matches() ? "*" : name;
    }

    /// Checks that these kinds of server still have every name of the previous release, and that no released command of
    /// a
    /// cluster requires a further argument.
    void assertCompatible(String... kinds) throws IOException {
        Files.write(Path.of("target/interfaces-%s.txt".formatted(kinds[0])), seen);
        assertSeen(kinds);
        Set<String> released = released(kinds);
        assertEquals(
                List.of(),
                seen.stream()
                        .filter(line -> line.startsWith("cluster requires ") && !released.contains(line))
                        .filter(line -> released.contains("cluster command " + line.split(" ", -1)[2]))
                        .toList(),
                "arguments that a released caller does not pass");
    }

    /// Checks that every released name with one of these prefixes has been collected.
    void assertSeen(String... prefixes) throws IOException {
        assertEquals(
                List.of(),
                released(prefixes).stream()
                        .filter(line -> !seen.contains(line) && !line.startsWith("cluster requires "))
                        .toList(),
                "released names that are missing");
    }

    private static Set<String> released(String... prefixes) throws IOException {
        Set<String> released =
                new TreeSet<>(Files.readAllLines(Releases.RECORDS.resolve(Releases.PREVIOUS + "-interfaces.txt")));
        released.removeIf(line -> Stream.of(prefixes).noneMatch(line::startsWith));
        assertFalse(released.isEmpty());
        return released;
    }
}
