package dev.lockstep.repagent.agent;

import static dev.lockstep.repagent.Protocol.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.BufferStore;
import dev.lockstep.block.overlay.ByteBudget;
import java.util.List;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A copy-before-write snapshot of a disk at the start of a resync round. It covers only the clusters that the hub
/// has not read yet. If a copy fails, the snapshot is abandoned and the guest's write proceeds.
///
/// The before-images are in memory, unless the round may need more and the volume's directory has more to spare.
/// There they never take more space than they leave free, and a guest that runs out of space gets theirs.
final class RoundSnapshot {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.repagent");

    private final Volume volume;
    private final List<RoundSnapshot> round;
    private final boolean isOnDrive;
    private final BufferOverlay before;
    private final ClusterBitmap left;

    /// Makes each caller of [#close] wait until the space is free.
    private final ReentrantLock closing = new ReentrantLock();

    private volatile boolean broken;

    /// The size up to which the before-images may grow without another query of the free space.
    private volatile long checkedBytes;

    /// Creates an inactive snapshot.
    ///
    /// @param round the snapshots of all volumes; unchanged from [#begin] on
    /// @param roundBytes the amount that is stale on all volumes
    /// @param memory limits the before-images that the round keeps in memory
    RoundSnapshot(Volume volume, List<RoundSnapshot> round, long roundBytes, ByteBudget memory) throws BlockException {
        this.volume = volume;
        this.round = round;
        isOnDrive = Math.min(roundBytes, freeBytes() / 2) > memory.limit();
        String name = "snapshot of " + volume.name;
        BufferStore store = isOnDrive ? BufferStore.inDirectory(volume.directory()) : BufferStore.inMemory();
        ByteBudget budget = isOnDrive ? ByteBudget.unlimited() : memory;
        before = new BufferOverlay(name, volume.disk, store.create(name, volume.disk.size()), CLUSTER_BYTES, budget);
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

    /// Returns the device from which the hub reads. The caller holds a range while it uses the device.
    BlockDevice source() {
        return broken ? volume.disk : before;
    }

    /// Whether the snapshot is still whole, and may keep its space after growing by `moreBytes`. May block.
    boolean isUsable(long moreBytes) {
        if (!broken && isOnDrive) {
            long bytes = before.heldBytes() + moreBytes;
            long spareBytes = freeBytes() - moreBytes - bytes;
            // Only a small part, because the guest and the other volumes use the same space meanwhile.
            checkedBytes = bytes + spareBytes / 64;
            if (spareBytes < 0) {
                abandon("they would take more than half of the free space");
            }
        }
        return !broken;
    }

    private long freeBytes() {
        return FileCalls.call(volume.directory().toFile()::getUsableSpace);
    }

    /// Whether a range can be changed without [#preserve]. The caller holds the range.
    boolean isPreserved(long offset, long length) {
        return broken
                || left.noneSet(Volume.cluster(offset), Volume.clusterAfter(offset + length))
                || before.preserved(offset, length);
    }

    /// Saves the before-images of the unread clusters in a range that is about to change. The caller holds the range.
    void preserve(long offset, long length) {
        long end = Volume.clusterAfter(offset + length);
        try {
            for (long from = Volume.cluster(offset); from < end && !isPreserved(offset, length); ) {
                long to = left.nextClear(from, end);
                long bytes = Math.min(volume.size, to * CLUSTER_BYTES) - from * CLUSTER_BYTES;
                if (to > from && (before.heldBytes() + bytes <= checkedBytes || isUsable(bytes))) {
                    before.preserve(from * CLUSTER_BYTES, bytes);
                }
                from = left.nextSet(to, end);
            }
        } catch (BlockException e) {
            abandon(e.getMessage());
        }
    }

    /// Frees the drive space of the whole round, because volumes may share a drive. The caller holds no range.
    ///
    /// @return whether the round may have occupied any
    boolean releaseSpace() {
        List<RoundSnapshot> stored = round.stream().filter(it -> it.isOnDrive).toList();
        for (RoundSnapshot snapshot : stored) {
            snapshot.abandon("the guest needs their space");
            snapshot.close();
        }
        return !stored.isEmpty();
    }

    private void abandon(@Nullable String cause) {
        if (!broken) {
            broken = true;
            LOG.warn(
                    "cannot keep the before-images of volume '{}', so the resync round is repeated: {}. If this"
                            + " recurs, free space in {}, or reduce the guest's writes",
                    volume.name,
                    cause,
                    volume.directory());
        }
    }

    /// Frees the before-images, after the requests that use them. The caller holds no range. Thread-safe.
    void close() {
        broken = true;
        volume.ranges.exclusive(0, volume.size).close();
        closing.lock();
        try {
            before.close();
        } catch (BlockException e) {
            LOG.debug("cannot close a snapshot: {}", e.getMessage());
        } finally {
            closing.unlock();
        }
    }
}
