package dev.lockstep.hook;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.api.parallel.Isolated;

@Isolated("a starting process briefly keeps the sockets open that other tests have closed")
class HookRunnerTest {
    @TempDir
    private Path directory;

    private void run(String script, Duration timeout) throws IOException, InterruptedException {
        HookRunner.runShell(script, Map.of("DIR", directory.toString()), timeout);
    }

    @Test
    void the_exit_status_is_reported() throws Exception {
        run("test -d \"$DIR\"", Duration.ofMinutes(1));
        assertEquals(
                "exit status 3",
                assertThrows(IOException.class, () -> run("exit 3", Duration.ofMinutes(1)))
                        .getMessage());
    }

    @Test
    void the_text_of_a_command_is_not_in_the_process_list() throws Exception {
        run("! grep -q hunter2 /proc/$$/cmdline", Duration.ofMinutes(1));
    }

    @Slow
    @Test
    void a_time_out_kills_children_orphans_and_children_in_other_sessions() throws Exception {
        String script = """
            cd "$DIR"
            sleep 600 & echo $! >>pids
            (sleep 600 & echo $! >>pids)
            setsid sleep 600 & echo $! >>pids
            (trap '' TERM; sleep 600 & echo $! >>pids)
            wait
            """;
        IOException failure = assertThrows(IOException.class, () -> run(script, Duration.ofSeconds(2)));
        assertEquals("timed out after 2 s", failure.getMessage());
        List<String> pids = Files.readAllLines(directory.resolve("pids"));
        assertEquals(4, pids.size());
        assertEquals(List.of(), pids.stream().filter(HookRunnerTest::isRunning).toList());
    }

    @Slow
    @Test
    void a_script_does_not_continue_after_its_time_out() {
        String script = "for i in $(seq 50); do sleep 600 & done; sleep 600; : >\"$DIR/continued\"";
        assertThrows(IOException.class, () -> run(script, Duration.ofSeconds(2)));
        assertFalse(Files.exists(directory.resolve("continued")));
    }

    private static boolean isRunning(String pid) {
        try {
            return !Files.readString(Path.of("/proc", pid, "stat")).contains(") Z ");
        } catch (IOException _) {
            return false;
        }
    }
}
