package dev.lockstep.repagent.hub.failover;

import dev.lockstep.repagent.hub.storage.Replica;
import dev.lockstep.repagent.hub.storage.VolumeChange;
import dev.lockstep.runtime.Task;
import dev.lockstep.runtime.Time;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// Writes the changes of recovered disks to the replica during a failback. The journal keeps the recovery point on
/// which these disks are based, so an interruption at any time loses nothing. One thread at a time uses it.
final class ReplicaUpdate {
    private static final int BATCH_BYTES = 16 << 20;
    private static final int BATCH_CHANGES = 1024;

    private final Replica replica;
    private final Map<Integer, DirtyTrackingDisk> disks;
    private final List<VolumeChange> batch = new ArrayList<>();
    private @Nullable Task<Boolean> pass;
    private int batchBytes;
    private volatile boolean isCancelled;

    ReplicaUpdate(Replica replica, Map<Integer, DirtyTrackingDisk> disks) {
        this.replica = replica;
        this.disks = disks;
    }

    /// Makes one pass over the uncommitted clusters.
    void run() throws IOException {
        for (var entry : disks.entrySet()) {
            DirtyTrackingDisk disk = entry.getValue();
            try {
                disk.copyMarked(disk.uncommitted(), (offset, length, data) -> {
                    batch.add(new VolumeChange(entry.getKey(), offset, length, data));
                    batchBytes += data.remaining();
                    if (batchBytes >= BATCH_BYTES || batch.size() >= BATCH_CHANGES) {
                        applyBatch();
                    }
                });
                applyBatch();
            } finally {
                batch.forEach(lost -> disk.markUncommitted(lost.offset(), lost.offset() + lost.length()));
            }
        }
    }

    /// Starts [#run] in the background.
    void start() {
        pass = Task.start("failback-replica", () -> {
            run();
            return true;
        });
    }

    /// Whether no pass is running.
    ///
    /// @throws IOException if the last one has failed
    boolean isDone() throws IOException, InterruptedException {
        return pass == null || (pass.isDone() && pass.await());
    }

    /// Cancels a running pass, and waits for it.
    void stop() throws InterruptedException {
        isCancelled = true;
        boolean _ = pass != null && pass.join(Time.UNLIMITED);
    }

    private void applyBatch() throws IOException {
        if (isCancelled) {
            throw new IOException("the failback was interrupted");
        }
        if (!batch.isEmpty()) {
            replica.apply(batch, replica.journal().confirmed());
            batch.clear();
            batchBytes = 0;
        }
    }
}
