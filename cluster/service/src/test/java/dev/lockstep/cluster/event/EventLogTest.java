package dev.lockstep.cluster.event;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Slow;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.qmp.Json;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class EventLogTest {
    @TempDir
    private Path directory;

    private EventLog open(Path file) {
        EventLog log = new EventLog("a", () -> List.of(new EventFile(file, Task.Action::run)));
        log.start();
        return log;
    }

    private static List<String> messages(EventLog log) throws InterruptedException {
        return log.list(0).events().stream().map(ClusterEvent::message).toList();
    }

    @Test
    void events_survive_a_missing_directory_a_restart_and_damaged_lines() throws Exception {
        Path file = directory.resolve("pool/events");
        try (EventLog log = open(file)) {
            log.record(ClusterEvent.of("host", "one\n\u001bline"));
            assertTrue(log.list(0).notes().getFirst().contains("cannot store its events"));
            Files.createDirectory(directory.resolve("pool"));
        }
        Files.writeString(file, "{}\n\0\0}\n{\"timeMs\":1,\"ki", StandardOpenOption.APPEND);
        try (EventLog log = open(file)) {
            log.record(ClusterEvent.of("host", "two"));
        }
        try (EventLog log = open(file)) {
            assertEquals(List.of("one\\n\\033line", "two"), messages(log));
            assertEquals(List.of(), log.list(0).notes());
        }
    }

    @Test
    @Slow
    void the_oldest_events_are_discarded() throws Exception {
        Path file = directory.resolve("events");
        int count = 3 * EventLog.CHARS_MAX / 500;
        try (EventLog log = open(file)) {
            for (int index = 0; index < count; index++) {
                log.record(ClusterEvent.of("host", index + " " + "x".repeat(600)));
            }
            assertTrue(messages(log).size() < count / 3);
            assertTrue(messages(log).getLast().startsWith(count - 1 + " "));
            assertTrue(log.list(0).notes().toString().contains("has discarded its events before"));
        }
        assertTrue(Files.size(file) <= 2 * EventLog.CHARS_MAX);
    }

    private static ClusterEvent at(long timeMs, String message, String volume) {
        return new ClusterEvent(timeMs, "replica", message, "a", List.of(), List.of(volume), null);
    }

    @Test
    void equal_events_of_several_volumes_are_grouped_unless_that_changes_their_order() {
        EventList first =
                new EventList(List.of(at(1, "out", "x"), at(3, "in", "z"), at(4, "out", "z")), false, List.of());
        EventList second = new EventList(List.of(at(2, "out", "y"), at(60_000, "out", "w")), false, List.of());
        assertEquals(
                List.of("out [x, y]", "in [z]", "out [z]", "out [w]"),
                EventList.combine(List.of(first, second), 4).events().stream()
                        .map(it -> it.message() + " " + it.volumes())
                        .toList());
        assertFalse(EventList.combine(List.of(first, second), 4).truncated());
        assertTrue(EventList.combine(List.of(first, second), 3).truncated());
    }

    private record Backup(
            @Argument("The volume.") String volume,
            @Argument("The repository and its key.") String destination) {}

    @Test
    void a_command_is_recorded_without_its_secrets() {
        List<ClusterEvent> events = new ArrayList<>();
        Command<Backup> command = CommandEvents.recorded(
                Command.action("backup-schedule", "Fails.", Backup.class, it -> {
                    throw new IOException("invalid: " + it.destination());
                }),
                "a",
                events::add);
        assertThrows(
                IOException.class,
                () -> command.execute(Json.object().put("volume", "x").put("destination", "secret")));
        assertEquals("backup schedule volume=x failed", events.getFirst().message());
        assertEquals(List.of("x"), events.getFirst().volumes());
    }
}
