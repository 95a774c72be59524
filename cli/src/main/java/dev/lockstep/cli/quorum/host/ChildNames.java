package dev.lockstep.cli.quorum.host;

import dev.lockstep.qmp.Json;
import java.util.List;
import java.util.Set;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ArrayNode;
import tools.jackson.databind.node.ObjectNode;

/// Translates between an operator's names of the children, and the paths and URIs with which the server opens them.
record ChildNames(HostOptions options, Layout layout) {
    /// The arguments of the quorum's commands that name a child.
    private static final List<String> ARGUMENTS = List.of("child", "target", "prefer");

    /// The commands whose results name children.
    private static final Set<String> REPORTS =
            Set.of("quorum-status", "query-quorum", "query-jobs", "query-disk-health");

    /// A command that the quorum advises, after its backquote. Those of this package have the quorum's name already.
    private static final Pattern ADVICE =
            Pattern.compile("(?<=\\x60)lockstep quorum (status|verify|replace|add|remove|resize)");

    /// Returns a child's name for the operator, which omits the host if there is only one.
    static String label(Child child, Layout layout) {
        return layout.hosts().size() == 1 ? child.location() : child.toString();
    }

    /// Returns the arguments of a command as the open quorum needs them.
    ObjectNode sources(String command, ObjectNode arguments) {
        ObjectNode translated = arguments.deepCopy();
        for (String key : command.startsWith("quorum-") ? ARGUMENTS : List.<String>of()) {
            if (arguments.has(key)) {
                translated.put(
                        key, options.sourceOf(Child.parse(arguments.get(key).asString(), options.host())));
            }
        }
        return translated;
    }

    /// Returns the result of a command for the operator.
    JsonNode display(String command, JsonNode result) {
        JsonNode shown = REPORTS.contains(command) ? display(result) : result;
        if (command.equals("quorum-status")) {
            for (JsonNode entry : shown) {
                ObjectNode quorum = ((ObjectNode) entry)
                        .put("name", options.name())
                        .put("quorum", options.name())
                        .put("server", layout.server())
                        .put(
                                "server-monitor",
                                options.monitorOf(layout.server()).toString());
                layout.hosts().forEach(quorum.putArray("hosts")::add);
            }
        }
        return shown;
    }

    private JsonNode display(JsonNode value) {
        return switch (value) {
            case ObjectNode object -> {
                ObjectNode copy = Json.object();
                object.forEachEntry((key, member) -> copy.set(key, display(member)));
                yield copy;
            }
            case ArrayNode array ->
                Json.array().addAll(array.valueStream().map(this::display).toList());
            default -> value.isString() ? Json.array().stringNode(display(value.asString())) : value;
        };
    }

    /// Returns a name or a message for the operator.
    String display(String text) {
        // A named quorum's commands need its service, which opens it again for a preferred child.
        String advised = text.replace("stop the server and run ", "run ")
                .replace(
                        "Restart the server with all children",
                        "Choose the data to keep with `lockstep quorum verify --repair --prefer CHILD`");
        String shown = ADVICE.matcher(advised).replaceAll("$0 " + Matcher.quoteReplacement(options.name()));
        for (Child child : layout.members().all()) {
            String source = options.sourceOf(child);
            if (text.equals(source)) {
                return label(child, layout);
            } else if (!source.equals(child.location())) {
                shown = shown.replace(source, child.toString());
            }
        }
        return shown;
    }
}
