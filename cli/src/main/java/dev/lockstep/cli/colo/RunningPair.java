package dev.lockstep.cli.colo;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.colo.machine.State;
import java.io.IOException;
import java.time.Duration;
import java.util.concurrent.locks.LockSupport;

/// Waits until a pair runs: for as long as it copies, and a minute for anything else.
final class RunningPair {
    private static final long POLL_NANOS = 100_000_000L;
    private static final Duration PATIENCE = Duration.ofMinutes(1);

    /// Asks a side for its status.
    interface Question {
        JsonNode ask() throws IOException, InterruptedException;
    }

    private RunningPair() {}

    /// Tells on standard error how far a copy is.
    ///
    /// @param command who tells it
    /// @return the status in which the pair runs
    static JsonNode await(String command, Question side) throws IOException, InterruptedException {
        SyncReport report = new SyncReport(command);
        long since = System.nanoTime();
        while (true) {
            JsonNode status = side.ask();
            String state = status.path("state").asText();
            if (state.equals(State.RUNNING.label())) {
                return status;
            }
            if (status.path("sync").path("secondsLeft").asLong() > 0) {
                report.tell(status.path("sync"));
            }
            if (state.equals(State.SYNCING.label())) {
                since = System.nanoTime();
            } else if (System.nanoTime() - since >= PATIENCE.toNanos()) {
                throw new IOException("the pair has not come to run in a minute; `lockstep colo status` says why");
            }
            LockSupport.parkNanos(POLL_NANOS);
        }
    }
}
