package dev.lockstep.cluster.service;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.runtime.Loop;
import dev.lockstep.runtime.Task;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.PrintStream;
import java.time.Duration;
import java.util.concurrent.CountDownLatch;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

@Isolated
class TaskLogTest {
    private static String logOf(Task.Action action) throws IOException, InterruptedException {
        PrintStream original = System.err;
        ByteArrayOutputStream log = new ByteArrayOutputStream();
        System.setErr(new PrintStream(log, true, UTF_8));
        try {
            action.run();
        } finally {
            System.setErr(original);
        }
        return log.toString(UTF_8);
    }

    @Test
    void an_error_is_logged_although_no_caller_waits_for_the_result() throws Exception {
        String text = logOf(() -> {
            Task<?> task = Task.run("lease", () -> {
                throw new StackOverflowError("too deep");
            });
            assertTrue(task.join(Duration.ofMinutes(1)));
        });
        assertTrue(text.contains("lease has failed") && text.contains("too deep"), text);
    }

    @Test
    void a_loop_logs_an_unchecked_exception_although_its_next_run_succeeds() throws Exception {
        CountDownLatch runs = new CountDownLatch(2);
        Loop.Step failsOnce = () -> {
            runs.countDown();
            if (runs.getCount() == 1) {
                throw new IllegalStateException("no primary");
            }
            return Loop.UNTIL_WOKEN;
        };
        String text = logOf(() -> {
            try (Loop loop = new Loop("planner", failsOnce)) {
                loop.start();
                runs.await();
            }
        });
        assertTrue(text.contains("planner: no primary"), text);
    }
}
