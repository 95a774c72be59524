package dev.lockstep.colo.secondary;

import static dev.lockstep.block.checksum.ChecksumFile.BLOCK_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.Capabilities.Support;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.Set;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The guest's disk during a failover to the checkpoint. Reads see the active disk over the hidden disk
/// over the real one; all changes go to the real one.
///
/// **Invariant.** A range leaves the buffers only after its current data has been written to the disk,
/// and none enters. A range that is not buffered therefore needs no lock.
///
/// **Locks.** Committing or writing a buffered range holds its clusters exclusively, from reading the
/// buffers to dropping it from both. Reading holds them shared.
///
/// A failed write leaves the range in the buffers, so the guest still reads the old data.
final class CommitDevice implements BlockDevice {
    private static final Logger LOG = LoggerFactory.getLogger(CommitDevice.class);

    private final Gate disk;
    private final Layers layers;
    private final Layers.Ranges losses;
    private final RangeLock locks = new RangeLock(Layers.CLUSTER_BYTES);
    private final CommitProgress progress = new CommitProgress();

    /// @param losses durably marks a range of the disk as lost, because its before-image is
    CommitDevice(Gate disk, Layers layers, Layers.Ranges losses) {
        this.losses = losses;
        this.disk = disk;
        this.layers = layers;
    }

    @Override
    public String description() {
        return "failing over " + disk.description();
    }

    @Override
    public long size() {
        return disk.size();
    }

    /// FUA takes a flush: a write survives a crash only after the commit of volatile buffers has ended, or after
    /// durable buffers have recorded its drop.
    @Override
    public Capabilities capabilities() {
        Capabilities below = disk.capabilities();
        return new Capabilities(
                below.readOnly(),
                Support.EMULATED,
                Support.NATIVE,
                below.discard(),
                1,
                false,
                below.preferredBlockSize(),
                below.sharedFlush());
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int length = target.remaining();
        if (!layers.holdsAny(offset, length)) {
            disk.read(offset, target);
            return;
        }
        try (var _ = locks.shared(offset, length)) {
            layers.readMerged(offset, target);
        }
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        int length = source.remaining();
        if (!layers.holdsAny(offset, length)) {
            disk.write(offset, source, flags);
            return;
        }
        try (var _ = locks.exclusive(offset, length)) {
            commitEdges(offset, length);
            disk.write(offset, source, flags);
            layers.drop(offset, length);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (!layers.holdsAny(offset, length)) {
            disk.zero(offset, length, flags);
            return;
        }
        try (var _ = locks.exclusive(offset, length)) {
            commitEdges(offset, length);
            disk.zero(offset, length, flags);
            layers.drop(offset, length);
        }
    }

    /// Ignores a discard of buffered data. The disk below it has data from after the checkpoint, which
    /// the guest must not see.
    @Override
    public void discard(long offset, long length) throws BlockException {
        if (!layers.holdsAny(offset, length)) {
            disk.discard(offset, length);
        }
    }

    /// Flushes durable buffers and the disk. If the buffers are volatile or cannot be flushed, waits
    /// for the end of the commit instead.
    @Override
    public void flush() throws BlockException {
        if (!flushBuffers()) {
            progress.awaitSettled();
        }
        disk.flush();
    }

    private boolean flushBuffers() {
        if (!layers.isDurable()) {
            return false;
        }
        try {
            layers.flush();
            return true;
        } catch (BlockException e) {
            LOG.debug("a flush waits for the end of the commit: {}", e.getMessage());
            return false;
        }
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        if (!layers.holdsAny(offset, length)) {
            return disk.extents(offset, length);
        }
        try (var _ = locks.shared(offset, length)) {
            return layers.extents(offset, length);
        }
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) throws BlockException {
        return !layers.holdsAny(offset, target.remaining()) && disk.readNow(offset, target);
    }

    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        return !layers.holdsAny(offset, source.remaining()) && disk.writeNow(offset, source);
    }

    /// Returns the progress of the commit.
    CommitProgress progress() {
        return progress;
    }

    /// Writes the buffered parts of a range to the disk and drops them from the buffers.
    ///
    /// @param scratch at least one cluster long
    void commit(long offset, long length, ByteBuffer scratch) throws BlockException {
        try (var _ = locks.exclusive(offset, length)) {
            commitLocked(offset, offset + length, scratch);
        }
    }

    private void commitLocked(long start, long end, ByteBuffer scratch) throws BlockException {
        for (long at = start; at < end; ) {
            Extent run = layers.nextHeld(at, end - at + Layers.CLUSTER_BYTES);
            if (run == null || run.offset() >= end) {
                return;
            }
            at = Math.min(end, run.end());
            copyToDisk(run.offset(), at, scratch);
            layers.drop(run.offset(), at - run.offset());
        }
    }

    /// Zeroes are restored as holes, so that rolling back a discard does not allocate the range.
    private void copyToDisk(long start, long end, ByteBuffer scratch) throws BlockException {
        for (long at = start; at < end; ) {
            Extent extent = layers.extents(at, end - at).getFirst();
            if (extent.kind() != Extent.Kind.DATA) {
                disk.zero(at, extent.length(), WriteFlag.UNMAP);
                at = extent.end();
            }
            while (at < extent.end()) {
                ByteBuffer bytes = scratch.slice(0, (int) Math.min(scratch.capacity(), extent.end() - at));
                copyData(at, bytes);
                at += bytes.capacity();
            }
        }
    }

    private void copyData(long offset, ByteBuffer bytes) throws BlockException {
        if (BadBlock.tryRead(layers::readMerged, offset, bytes)) {
            disk.write(offset, bytes, WriteFlag.NONE);
        } else if (bytes.limit() <= BLOCK_BYTES) {
            losses.accept(offset, bytes.limit());
        } else {
            for (int at = 0; at < bytes.limit(); at += BLOCK_BYTES) {
                copyData(offset + at, bytes.slice(at, Math.min(BLOCK_BYTES, bytes.limit() - at)));
            }
        }
    }

    /// Commits the clusters that a write covers only in part, so that all of its range can then be
    /// dropped.
    private void commitEdges(long offset, long length) throws BlockException {
        long end = offset + length;
        long first = clusterStart(offset);
        long last = clusterStart(end - 1);
        if (first < offset || end < clusterEnd(first)) {
            commitEdge(first);
        }
        if (last > first && end < clusterEnd(last)) {
            commitEdge(last);
        }
    }

    private void commitEdge(long start) throws BlockException {
        if (layers.holdsAny(start, clusterEnd(start) - start)) {
            ByteBuffer scratch = CopyBuffers.take();
            try {
                commitLocked(start, clusterEnd(start), scratch);
            } finally {
                CopyBuffers.giveBack(scratch);
            }
        }
    }

    private static long clusterStart(long offset) {
        return offset / Layers.CLUSTER_BYTES * Layers.CLUSTER_BYTES;
    }

    private long clusterEnd(long start) {
        return Math.min(start + Layers.CLUSTER_BYTES, size());
    }
}
