package dev.lockstep.colo.arbiter;

import dev.lockstep.hook.HookRunner;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs the operator's fencing command, which stops the peer's host, for example through its power
/// controller. Not thread-safe: calls must not overlap.
public final class Fence {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    /// Minimum time between a failed run and the next one.
    private static final long RETRY_NANOS = TimeUnit.SECONDS.toNanos(5);

    private final String command;
    private String failure = "";
    private long failedNanos;

    /// Creates a fence that runs `command` with `sh -c`.
    public Fence(String command) {
        this.command = command;
    }

    /// Runs the command and waits for it to exit.
    ///
    /// @throws IOException if it fails, or failed less than 5 s ago
    public void run() throws IOException, InterruptedException {
        if (!failure.isEmpty() && System.nanoTime() - failedNanos < RETRY_NANOS) {
            throw new IOException(failure);
        }
        failure = "";
        String reason = attempt();
        if (!reason.isEmpty()) {
            failure =
                    "this node was not promoted because '%s' did not fence the primary: %s".formatted(command, reason);
            failedNanos = System.nanoTime();
            LOG.warn("{}", failure);
            throw new IOException(failure);
        }
    }

    private String attempt() throws IOException, InterruptedException {
        try {
            HookRunner.run(List.of("sh", "-c", command), Map.of(), TIMEOUT);
            return "";
        } catch (IOException e) {
            return String.valueOf(e.getMessage());
        }
    }
}
