package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.runtime.Deadline;
import dev.lockstep.runtime.Time;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CountDownLatch;

/// A write-intent bitmap whose file can be neither written nor deleted. A restarted agent would trust that file, so
/// no write may pass until the hub has left the file's generation. Thread-safe.
final class OrphanedBitmap {
    /// How long after the failure writes wait for the hub. Later ones fail at once.
    private static final Duration PATIENCE = Duration.ofSeconds(20);

    private final UUID generation;
    private final BlockException failure;
    private final Deadline deadline = Deadline.after(PATIENCE);
    private final CountDownLatch superseded = new CountDownLatch(1);

    /// Records the failure of a file that refers to `generation`.
    OrphanedBitmap(UUID generation, BlockException failure) {
        this.generation = generation;
        this.failure = failure;
    }

    /// Records the generation that the hub has stored.
    void hubHas(UUID current) {
        if (!current.equals(generation)) {
            superseded.countDown();
        }
    }

    boolean isSuperseded() {
        return superseded.getCount() == 0;
    }

    /// Waits until the hub has another generation.
    void awaitSuperseded() throws BlockException {
        try {
            if (isSuperseded() || Time.await(superseded, deadline.left())) {
                return;
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
        }
        throw new BlockException(
                failure.kind(),
                failure.getMessage() + "; reconnect the hub, or repair the bitmap's drive and restart the agent",
                failure);
    }
}
