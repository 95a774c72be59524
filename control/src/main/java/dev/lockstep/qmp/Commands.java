package dev.lockstep.qmp;

import java.io.IOException;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import tools.jackson.databind.JsonNode;
import tools.jackson.databind.node.ObjectNode;

/// The command table of a server. Validates requests and dispatches them to their handlers.
final class Commands {
    private static final Set<String> REQUEST_MEMBERS = Set.of("execute", "arguments", "id");

    private record Command(Supplier<CommandType> type, CommandHandler handler) {}

    /// A well-formed request for a command that may or may not exist.
    record Request(String command, ObjectNode arguments) {}

    private final Map<String, Command> byName = new ConcurrentHashMap<>();

    void register(String name, Supplier<CommandType> type, CommandHandler handler) {
        if (byName.putIfAbsent(name, new Command(type, handler)) != null) {
            throw new IllegalArgumentException(name + " is registered already");
        }
    }

    /// Returns all commands, sorted by name.
    List<CommandType> types() {
        return byName.values().stream()
                .map(it -> it.type().get())
                .sorted(Comparator.comparing(CommandType::name))
                .toList();
    }

    /// Validates a JSON document as a request.
    static Request request(JsonNode document) throws QmpException {
        if (!(document instanceof ObjectNode message)) {
            throw new QmpException("QMP input must be a JSON object");
        }
        for (Map.Entry<String, JsonNode> member : message.properties()) {
            if (!REQUEST_MEMBERS.contains(member.getKey())) {
                throw new QmpException("QMP input member '%s' is unexpected".formatted(member.getKey()));
            }
        }
        JsonNode execute = message.get("execute");
        if (execute == null) {
            throw new QmpException("QMP input lacks member 'execute'");
        }
        if (!execute.isString()) {
            throw new QmpException("QMP input member 'execute' must be a string");
        }
        JsonNode arguments = message.get("arguments");
        if (arguments == null) {
            return new Request(execute.stringValue(null), Json.object());
        }
        if (!(arguments instanceof ObjectNode object)) {
            throw new QmpException("QMP input member 'arguments' must be an object");
        }
        return new Request(execute.stringValue(null), object);
    }

    /// Runs a command after checking its arguments.
    JsonNode run(Request request, Caller caller) throws IOException, InterruptedException {
        Command command = byName.get(request.command());
        if (command == null) {
            throw notFound("The command %s has not been found".formatted(request.command()));
        }
        command.type().get().arguments().check("", request.arguments());
        return command.handler().run(request.arguments(), caller);
    }

    static QmpException notFound(String description) {
        return new QmpException(ErrorClass.COMMAND_NOT_FOUND, description);
    }
}
