package dev.lockstep.block.journal;

import static dev.lockstep.block.journal.SavedRun.CLUSTER_BYTES;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.journal.Chain.Link;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Writes segments that are not yet part of a chain. Closing it deletes them, unless they are kept. Not thread-safe.
final class SegmentWriter implements AutoCloseable {
    private final SnapshotJournal journal;
    private final SpaceGuard space;
    private final List<Link> sealed = new ArrayList<>();
    private @Nullable OpenSegment open;

    SegmentWriter(SnapshotJournal journal, SpaceGuard space) {
        this.journal = journal;
        this.space = space;
    }

    /// Saves a range of a disk that begins at a cluster, and ends at one or at the end of the disk.
    ///
    /// @param isIntact whether no damage is known in the disk. A cluster that it cannot read is then saved as lost
    void save(BlockDevice disk, long offset, long end, BooleanSupplier isIntact) throws BlockException {
        for (long at = offset; at < end; at += OpenSegment.SAVED_BYTES_MAX) {
            ByteBuffer data = ByteBuffer.allocate((int) Math.min(OpenSegment.SAVED_BYTES_MAX, end - at));
            try {
                disk.read(at, data);
            } catch (BlockException e) {
                if (!LostClusters.isUnreadable(e) || !isIntact.getAsBoolean()) {
                    throw e;
                }
                saveAroundLoss(disk, at, at + data.capacity(), isIntact);
                continue;
            }
            save(at, data.flip());
        }
    }

    private void saveAroundLoss(BlockDevice disk, long offset, long end, BooleanSupplier isIntact)
            throws BlockException {
        if (end - offset <= CLUSTER_BYTES) {
            add(segment -> segment.saveLost(offset / CLUSTER_BYTES));
            return;
        }
        for (long at = offset; at < end; at += CLUSTER_BYTES) {
            save(disk, at, Math.min(end, at + CLUSTER_BYTES), isIntact);
        }
    }

    /// Saves data that begins at a cluster. A partial last cluster is padded with zeroes.
    void save(long offset, ByteBuffer data) throws BlockException {
        ByteBuffer clusters = ByteBuffer.allocate(Math.ceilDiv(data.remaining(), CLUSTER_BYTES) * CLUSTER_BYTES);
        clusters.put(data).clear();
        space.admitCopy(clusters.limit());
        add(segment -> segment.save(offset / CLUSTER_BYTES, clusters));
    }

    private void add(IoConsumer<OpenSegment, IOException> addition) throws BlockException {
        boolean isFull = journal.blocking(() -> {
            OpenSegment segment =
                    open == null ? OpenSegment.create(journal.directory, SnapshotJournal.newSpan(), null, 0) : open;
            open = segment;
            addition.run(segment);
            return journal.isFull(segment.bytes(), segment.runs());
        });
        if (isFull) {
            List<Link> _ = finish();
        }
    }

    /// Makes the segments durable, and returns them as links that need a merge.
    List<Link> finish() throws BlockException {
        OpenSegment last = open;
        if (last != null) {
            sealed.add(new Link(journal.blocking(() -> last.seal(true)), null, true));
            open = null;
        }
        return List.copyOf(sealed);
    }

    /// Gives up the finished segments, because the stored list may name them from now on.
    void keep() {
        sealed.clear();
    }

    @Override
    public void close() {
        sealed.forEach(link -> journal.delete(link.segment()));
        if (open != null) {
            journal.delete(open);
        }
    }
}
