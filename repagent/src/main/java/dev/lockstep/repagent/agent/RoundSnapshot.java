package dev.lockstep.repagent.agent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.repagent.Protocol;
import java.io.Closeable;
import java.nio.ByteBuffer;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A copy-before-write snapshot of a disk at the start of a resync round. It covers only the clusters that the hub
/// has not read yet. If a copy fails, the snapshot is abandoned and the guest's write proceeds.
final class RoundSnapshot implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private final Volume volume;
    private final BufferOverlay before;
    private final ClusterBitmap left;
    private volatile boolean broken;

    /// Creates an inactive snapshot.
    ///
    /// @param store holds the before-images
    RoundSnapshot(Volume volume, BufferStore store, ByteBudget budget) throws BlockException {
        this.volume = volume;
        String name = "snapshot of " + volume.name;
        before = new BufferOverlay(
                name, volume.disk, store.create(name, volume.disk.size()), Protocol.CLUSTER_BYTES, budget);
        left = new ClusterBitmap(volume.stale.size());
    }

    /// Activates the snapshot. The caller holds the whole disk and the queue's lock.
    void begin() {
        left.setAll(volume.stale);
        volume.stale.clear();
        volume.snapshot = this;
    }

    /// Deactivates the snapshot and marks the unread clusters stale. The caller holds the same locks as for
    /// [#begin].
    void end() {
        volume.stale.setAll(left);
        volume.snapshot = null;
    }

    /// Returns the clusters that the hub has not read yet.
    ClusterBitmap left() {
        return left;
    }

    /// Whether a before-image was lost, so that the snapshot is unusable.
    boolean isBroken() {
        return broken;
    }

    /// Whether a range can be changed without [#preserve]. The caller holds the range.
    boolean isPreserved(long offset, long length) {
        return broken
                || left.noneSet(Volume.cluster(offset), Volume.clusterAfter(offset + length))
                || before.preserved(offset, length);
    }

    /// Saves the before-images of a range that is about to change. The caller holds the range.
    void preserve(long offset, long length) {
        if (isPreserved(offset, length)) {
            return;
        }
        try {
            before.preserve(offset, length);
        } catch (BlockException e) {
            broken = true;
            LOG.warn(
                    "cannot save before-images of volume '{}', so the resync round is repeated: {}",
                    volume.name,
                    e.getMessage());
        }
    }

    void read(long offset, ByteBuffer target) throws BlockException {
        before.read(offset, target);
    }

    @Override
    public void close() throws BlockException {
        before.close();
    }
}
