package dev.lockstep.cluster.simulation;

import dev.lockstep.block.BlockException;
import dev.lockstep.runtime.Notifier;
import dev.lockstep.runtime.Time;
import java.time.Duration;

/// The server of a directory that all hosts mount, such as a backup repository's on NFS.
public final class SimulatedFileServer {
    /// The state of the server.
    public enum Condition {
        WORKING,
        /// Each operation and each request to an image takes the time of [#setLatency].
        SLOW,
        /// Writes fail with `ENOSPC`.
        FULL,
        /// Every call blocks and cannot be interrupted, as on a hard mount.
        HUNG
    }

    private final Notifier changed = new Notifier();
    private Condition condition = Condition.WORKING;
    private Duration latency = Duration.ofSeconds(1);

    SimulatedFileServer() {}

    public Condition condition() {
        return condition;
    }

    /// Changes the state, also for the calls that are waiting.
    public void setCondition(Condition next) {
        condition = next;
        changed.signal();
    }

    /// Sets the time of a call while the server is [Condition#SLOW]. The default is one second.
    public void setLatency(Duration next) {
        latency = next;
    }

    void access(long writtenBytes) throws BlockException {
        waitWhile(Condition.SLOW, latency);
        waitWhile(Condition.HUNG, Time.UNLIMITED);
        if (condition == Condition.FULL && writtenBytes > 0) {
            throw new BlockException(BlockException.Kind.NO_SPACE, "No space left on device");
        }
    }

    private void waitWhile(Condition state, Duration limit) {
        try {
            boolean _ = condition != state || changed.await(() -> condition != state, limit);
        } catch (InterruptedException _) {
            waitWhile(state, limit);
            Thread.currentThread().interrupt();
        }
    }
}
