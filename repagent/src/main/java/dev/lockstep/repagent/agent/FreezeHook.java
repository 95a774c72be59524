package dev.lockstep.repagent.agent;

import dev.lockstep.hook.HookRunner;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.ReentrantLock;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A program of the operator's that has the guest write everything it knows: called with `freeze`,
/// after which the guest writes nothing more, and then with `thaw`.
final class FreezeHook {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    private final Path program;

    /// Guards: the guest, which one moment at a time freezes.
    private final ReentrantLock freezing = new ReentrantLock();

    FreezeHook(Path program) {
        this.program = program.toAbsolutePath();
    }

    /// Marks a moment at which the guest is frozen, or a common one if that fails.
    void mark(String name, SendQueue outgoing) {
        freezing.lock();
        try {
            outgoing.point(name, run("freeze"));
            // Some of its file systems may be frozen even where that failed.
            boolean _ = run("thaw");
        } finally {
            freezing.unlock();
        }
    }

    /// Waits until the guest is thawed, if it is frozen: a process that ended now would leave it
    /// so.
    void awaitThaw() {
        try {
            if (freezing.tryLock(3 * TIMEOUT.toSeconds(), TimeUnit.SECONDS)) {
                freezing.unlock();
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
    }

    private boolean run(String what) {
        String why;
        try {
            HookRunner.run(List.of(program.toString(), what), Map.of(), TIMEOUT);
            return true;
        } catch (IOException e) {
            why = String.valueOf(e.getMessage());
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            why = "interrupted";
        }
        LOG.warn("'{} {}' has failed: {}", program, what, why);
        return false;
    }
}
