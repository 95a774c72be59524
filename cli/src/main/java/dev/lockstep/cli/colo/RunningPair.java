package dev.lockstep.cli.colo;

import dev.lockstep.colo.machine.State;
import dev.lockstep.runtime.Task;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import tools.jackson.databind.JsonNode;

/// Waits until a pair is running: without limit during a resync, and otherwise for one minute.
final class RunningPair {
    private static final long POLL_NANOS = 100_000_000L;
    private static final Duration TIMEOUT = Duration.ofMinutes(1);

    private RunningPair() {}

    /// Waits, and prints resync progress to standard error.
    ///
    /// @param command the prefix of the progress lines
    /// @return the status of the running pair
    static JsonNode await(String command, Task.Work<JsonNode> node) throws IOException, InterruptedException {
        SyncReport report = new SyncReport(command);
        long since = System.nanoTime();
        while (true) {
            JsonNode status = node.run();
            String state = status.path("state").asString();
            if (state.equals(State.RUNNING.label())) {
                return status;
            }
            if (status.path("sync").path("secondsLeft").asLong() > 0) {
                report.print(status.path("sync"));
            }
            if (state.equals(State.SYNCING.label()) || status.path("sync").isObject()) {
                since = System.nanoTime();
            } else if (System.nanoTime() - since >= TIMEOUT.toNanos()) {
                throw new IOException("the pair is not running after one minute; "
                        + status.path("advice").asString("`lockstep colo status` shows the cause"));
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
    }
}
