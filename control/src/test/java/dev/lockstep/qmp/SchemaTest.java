package dev.lockstep.qmp;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.control.Daemon;
import dev.lockstep.qmp.ArgumentType.Choice;
import dev.lockstep.qmp.ArgumentType.ListOf;
import dev.lockstep.qmp.ArgumentType.Structure;
import java.time.InstantSource;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.junit.jupiter.api.Test;
import tools.jackson.databind.JsonNode;

/// Tests that each name in the reply to `query-qmp-schema` has one meaning.
final class SchemaTest {
    @Test
    void different_types_of_one_name_stay_apart_at_every_depth() {
        JsonNode schema = Schema.of(
                List.of(command("a", "Type", "x"), command("b", "Type", "y"), command("c", "Type", "x")), List.of());

        Map<String, CommandType> commands = CommandType.ofSchema(schema);
        assertEquals(List.of("x"), actions(commands, "a"));
        assertEquals(List.of("y"), actions(commands, "b"));
        assertEquals(List.of("x"), actions(commands, "c"));
        assertEquals(
                List.of("Type", "Type-2"),
                names(schema).stream().filter(name -> name.startsWith("Type")).toList());
    }

    @Test
    void a_type_takes_no_name_of_a_command_an_event_or_a_builtin_type() {
        JsonNode schema = Schema.of(
                List.of(command("a", "b", "x"), command("b", "DONE", "y"), command("c", "any", "z")), List.of("DONE"));

        assertEquals(names(schema).stream().distinct().toList(), names(schema));
        assertEquals(List.of("z"), actions(CommandType.ofSchema(schema), "c"));
    }

    /// `disk-start` has another enumeration with the name `Type`.
    @Test
    void the_daemon_lists_the_actions_of_a_transaction() throws Exception {
        try (QmpServer server = new QmpServer(BuildVersion.qmpVersion(), InstantSource.system());
                Daemon _ = new Daemon(server)) {
            assertEquals(
                    List.of(
                            "abort",
                            "block-dirty-bitmap-add",
                            "block-dirty-bitmap-clear",
                            "block-dirty-bitmap-disable",
                            "block-dirty-bitmap-enable",
                            "block-dirty-bitmap-merge",
                            "block-dirty-bitmap-remove",
                            "blockdev-backup",
                            "blockdev-snapshot",
                            "blockdev-snapshot-internal-sync",
                            "blockdev-snapshot-sync",
                            "drive-backup"),
                    actions(CommandType.ofSchema(server.execute("query-qmp-schema", Json.object())), "transaction"));
        }
    }

    /// Returns a command in the shape of `transaction`, with one type of action.
    private static CommandType command(String name, String enumeration, String action) {
        Parameter type = new Parameter("type", new Choice(enumeration, List.of(action)), false, "");
        ListOf actions = new ListOf(new Structure("Action", List.of(type), false));
        return new CommandType(
                name, "", new Structure("Arguments", List.of(new Parameter("actions", actions, false, "")), false));
    }

    private static List<String> actions(Map<String, CommandType> commands, String name) {
        ListOf actions =
                (ListOf) member(Objects.requireNonNull(commands.get(name)).arguments(), "actions");
        return ((Choice) member((Structure) actions.element(), "type")).constants();
    }

    private static ArgumentType member(Structure owner, String name) {
        return owner.members().stream()
                .filter(member -> member.name().equals(name))
                .findFirst()
                .orElseThrow()
                .type();
    }

    private static List<String> names(JsonNode schema) {
        return schema.valueStream().map(entry -> entry.path("name").asString()).toList();
    }
}
