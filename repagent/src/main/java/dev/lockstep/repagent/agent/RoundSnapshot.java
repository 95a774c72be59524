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

/// A disk as it was when a round began, as far as the hub has not read it yet. A guest's write
/// copies what is there first, and goes on whatever becomes of that.
final class RoundSnapshot implements Closeable {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private final Volume volume;
    private final BufferOverlay before;
    private final ClusterBitmap left;
    private volatile boolean broken;

    /// @param store where old bytes go
    RoundSnapshot(Volume volume, BufferStore store, ByteBudget budget) throws BlockException {
        this.volume = volume;
        String name = "moment of " + volume.name;
        before = new BufferOverlay(
                name, volume.disk, store.create(name, volume.disk.size()), Protocol.CLUSTER_BYTES, budget);
        left = new ClusterBitmap(volume.stale.size());
    }

    /// Begins it, while nobody changes the disk or the volume's sets.
    void begin() {
        left.setAll(volume.stale);
        volume.stale.clear();
        volume.moment = this;
    }

    /// Ends it under the same conditions. What is left has to be read later.
    void end() {
        volume.stale.setAll(left);
        volume.moment = null;
    }

    /// What the hub has not read yet.
    ClusterBitmap left() {
        return left;
    }

    /// Whether bytes could not be kept, so that it is no moment any more.
    boolean isBroken() {
        return broken;
    }

    /// Whether a guest may change a range, which it holds, without [#preserve].
    boolean isPreserved(long offset, long length) {
        return broken
                || left.noneSet(Volume.cluster(offset), Volume.clusterAfter(offset + length))
                || before.preserved(offset, length);
    }

    /// A guest is about to change a range, which it holds.
    void preserve(long offset, long length) {
        if (isPreserved(offset, length)) {
            return;
        }
        try {
            before.preserve(offset, length);
        } catch (BlockException e) {
            broken = true;
            LOG.warn("'{}' is read anew: {}", volume.name, e.getMessage());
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
