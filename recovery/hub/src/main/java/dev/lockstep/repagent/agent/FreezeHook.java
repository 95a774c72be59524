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

/// The operator's program for quiescing the guest. It is called with `freeze`, which must flush and suspend the
/// guest's writes, and then with `thaw`.
final class FreezeHook {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");
    private static final Duration TIMEOUT = Duration.ofSeconds(30);

    private final Path program;

    /// Held from the freeze to the end of the thaw.
    private final ReentrantLock freezing = new ReentrantLock();

    FreezeHook(Path program) {
        this.program = program.toAbsolutePath();
    }

    /// Whether the guest is being frozen or thawed.
    boolean isRunning() {
        return freezing.isLocked();
    }

    /// Queues a named point, after any thaw in progress. If the freeze fails, the point is not quiesced. If only the
    /// thaw fails, an inexact point of the same name follows.
    void mark(String name, boolean quiesce, SendQueue outgoing) {
        freezing.lock();
        try {
            boolean isFrozen = quiesce && run("freeze");
            outgoing.point(name, isFrozen);
            // Even a failed freeze may have frozen some file systems.
            if (quiesce && !run("thaw") && isFrozen) {
                outgoing.inexactPoint(name);
            }
        } finally {
            freezing.unlock();
        }
    }

    /// Waits for a thaw in progress, so that the process does not exit with the guest frozen.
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
        LOG.warn("the freeze hook '{} {}' failed: {}", program, what, why);
        return false;
    }
}
