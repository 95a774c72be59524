package dev.lockstep.colo.arbiter;

import java.io.File;
import java.io.IOException;
import java.lang.ProcessBuilder.Redirect;
import java.util.concurrent.TimeUnit;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs the operator's fencing command, which stops the peer's host, for example through its power
/// controller. Not thread-safe: calls must not overlap.
public final class Fence {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final long TIMEOUT_SECONDS = 60;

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
        Process process = new ProcessBuilder("sh", "-c", command)
                .redirectInput(Redirect.from(new File("/dev/null")))
                .redirectOutput(Redirect.DISCARD)
                .redirectError(Redirect.INHERIT)
                .start();
        if (!process.waitFor(TIMEOUT_SECONDS, TimeUnit.SECONDS)) {
            process.descendants().forEach(ProcessHandle::destroyForcibly);
            process.destroyForcibly();
            return "it took longer than %d s".formatted(TIMEOUT_SECONDS);
        }
        return process.exitValue() == 0 ? "" : "status " + process.exitValue();
    }
}
