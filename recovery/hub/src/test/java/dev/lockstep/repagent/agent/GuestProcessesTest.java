package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.MemoryTempDir;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class GuestProcessesTest {
    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private final List<Process> clients = new ArrayList<>();

    @BeforeEach
    void recordTwoClients() throws IOException {
        clients.add(new ProcessBuilder("cat").start());
        clients.add(new ProcessBuilder("cat").start());
        clients.sort(Comparator.comparingLong(Process::pid));
        open().update(Set.of(
                (int) clients.getFirst().pid(), (int) clients.getLast().pid()));
    }

    @AfterEach
    void endClients() {
        clients.forEach(Process::destroyForcibly);
    }

    private GuestProcesses open() {
        return new GuestProcesses(() -> directory.resolve("log"));
    }

    @Test
    void each_process_is_reported_once_until_none_is_left() throws InterruptedException {
        GuestProcesses guests = open();
        for (Process client : clients) {
            String problem = guests.takeNewProblem().orElseThrow();
            assertTrue(problem.startsWith("process %d ".formatted(client.pid())), problem);
            assertEquals(Optional.empty(), guests.takeNewProblem());
            client.destroyForcibly().waitFor();
            guests.update(Set.of());
        }
        assertEquals(Optional.empty(), guests.problem());
    }

    @Test
    void a_process_id_of_an_earlier_boot_is_ignored() throws IOException {
        Path file = directory.resolve("log.guests");
        Files.writeString(file, Files.readString(file).replaceAll("(?m) \\S*$", " earlier"));
        assertEquals(Optional.empty(), open().problem());
    }
}
