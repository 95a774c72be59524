package dev.lockstep.colo.arbiter;

import dev.lockstep.hook.HookRunner;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Runs the operator's fencing command, which stops the peer's host, for example through its power
/// controller. Calls of [#isNeeded] and [#run] must not overlap.
public final class Fence {
    /// What a probe finds at the address of a silent primary.
    public enum Finding {
        /// The host does not respond.
        NO_HOST,
        /// The host responds, and its node does not.
        NO_NODE,
        /// The node is still the primary.
        PRIMARY,
        /// The node runs and is not the primary, as after a restart.
        SECONDARY
    }

    /// Examines the peer. It returns within a few seconds.
    @FunctionalInterface
    public interface Probe {
        Finding examine() throws InterruptedException;
    }

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");
    private static final Duration TIMEOUT = Duration.ofSeconds(60);
    private static final Duration PROBE_INTERVAL = Duration.ofMillis(250);

    /// Minimum time between a failed run and the next one.
    private static final long RETRY_NANOS = TimeUnit.SECONDS.toNanos(5);

    private final String command;
    private final Duration delay;
    private final Probe probe;
    private String failure = "";
    private long failedNanos;
    private volatile boolean fenced;

    /// Creates a fence that runs `command` with `sh -c`, and is always needed.
    public Fence(String command) {
        this(command, Duration.ZERO, () -> Finding.NO_HOST);
    }

    /// Creates a fence that spares a host whose node is restarted within `delay`.
    public Fence(String command, Duration delay, Probe probe) {
        this.command = command;
        this.delay = delay;
        this.probe = probe;
    }

    /// Returns false if the peer's node is running and is no longer the primary. While its host responds
    /// and its node does not, this waits for up to the delay.
    ///
    /// @throws IOException if the command failed less than 5 s ago
    public boolean isNeeded() throws IOException, InterruptedException {
        fenced = false;
        requireNoRecentFailure();
        if (delay.isZero()) {
            return true;
        }
        long deadline = System.nanoTime() + delay.toNanos();
        Finding finding = probe.examine();
        if (finding == Finding.NO_NODE) {
            LOG.warn("the primary's host responds; waiting up to {} s for its node to restart", delay.toSeconds());
            while (finding == Finding.NO_NODE && System.nanoTime() - deadline < 0) {
                Thread.sleep(PROBE_INTERVAL);
                finding = probe.examine();
            }
        }
        if (finding == Finding.SECONDARY) {
            LOG.info("the primary's node has restarted, so its host is not fenced");
        }
        return finding != Finding.SECONDARY;
    }

    /// Whether the command has succeeded since the last call of [#isNeeded]. Any thread may call this.
    public boolean hasFenced() {
        return fenced;
    }

    private void requireNoRecentFailure() throws IOException {
        if (!failure.isEmpty() && System.nanoTime() - failedNanos < RETRY_NANOS) {
            throw new IOException(failure);
        }
    }

    /// Runs the command and waits for it to exit.
    ///
    /// @throws IOException if it fails, or failed less than 5 s ago
    public void run() throws IOException, InterruptedException {
        run(Map.of());
    }

    /// Runs the command like [#run()], with further environment variables.
    public void run(Map<String, String> environment) throws IOException, InterruptedException {
        requireNoRecentFailure();
        try {
            HookRunner.runShell(command, environment, TIMEOUT);
        } catch (IOException e) {
            failure =
                    "this node was not promoted because the fence command did not fence the primary: " + e.getMessage();
            failedNanos = System.nanoTime();
            LOG.warn("{}", failure);
            throw new IOException(failure, e);
        }
        LOG.warn("the primary was fenced by the fence command");
        failure = "";
        fenced = true;
    }
}
