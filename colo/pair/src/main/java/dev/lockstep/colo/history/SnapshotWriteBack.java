package dev.lockstep.colo.history;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.colo.machine.Nonce;
import java.nio.ByteBuffer;
import java.util.ArrayDeque;
import java.util.Deque;
import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicReference;
import org.jspecify.annotations.Nullable;

/// Writes the blocks that have changed since a snapshot back to a primary's volume, as a client would. Every member's
/// journal saves the blocks that this replaces, so newer snapshots keep their content.
final class SnapshotWriteBack {
    /// The most requests in flight. They share the syncs of the members' journals.
    private static final int DEPTH = 16;

    /// Supplies the volume.
    @FunctionalInterface
    public interface Target {
        /// Returns the edge above replication, when no client has a write in flight.
        Gate await() throws BlockException, InterruptedException;
    }

    private final Gate snapshot;
    private final Gate volume;
    private final Semaphore slots = new Semaphore(DEPTH);
    private final AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();

    private SnapshotWriteBack(Gate snapshot, Gate volume) {
        this.snapshot = snapshot;
        this.volume = volume;
    }

    /// Returns when the volume is durably equal to the snapshot, with zeroes beyond the snapshot's size and
    /// in its lost blocks.
    static void run(NodeJournal journal, Nonce id, Target target) throws BlockException, InterruptedException {
        Gate volume = target.await();
        try (BlockDevice view = journal.open(id)) {
            Deque<Extent> lost = new ArrayDeque<>(journal.lost(id));
            SnapshotWriteBack work = new SnapshotWriteBack(Gate.readOnly(view), volume);
            try {
                for (List<Extent> changes = journal.changes(id, null, 0);
                        !changes.isEmpty();
                        changes = journal.changes(id, null, changes.getLast().end())) {
                    for (Extent change : changes) {
                        work.restore(change.offset(), Math.min(change.end(), volume.size()), lost);
                    }
                }
            } finally {
                work.slots.acquireUninterruptibly(DEPTH);
            }
            work.throwFailure();
        }
        volume.flush();
    }

    /// @param lost the lost ranges that end after `from`; those that end by `end` are removed
    private void restore(long from, long end, Deque<Extent> lost) throws BlockException {
        long at = from;
        while (at < end && !lost.isEmpty() && lost.getFirst().offset() < end) {
            Extent gap = lost.getFirst().end() <= end ? lost.removeFirst() : lost.getFirst();
            long start = Math.max(at, gap.offset());
            restore(at, start);
            at = Math.clamp(gap.end(), start, end);
            zero(start, at);
        }
        restore(at, end);
    }

    private void restore(long from, long end) throws BlockException {
        long inside = Math.min(end, snapshot.size());
        for (long at = from; at < inside; ) {
            for (Extent extent : snapshot.extents(at, inside - at)) {
                if (extent.kind() == Extent.Kind.DATA) {
                    copy(extent.offset(), extent.end());
                } else {
                    zero(extent.offset(), extent.end());
                }
                at = extent.end();
            }
        }
        // Only the data of a grown part is zeroed, because that part may be large and mostly unused.
        for (long at = Math.max(from, inside); at < end; ) {
            for (Extent extent : volume.extents(at, end - at)) {
                if (extent.kind() == Extent.Kind.DATA) {
                    zero(extent.offset(), extent.end());
                }
                at = extent.end();
            }
        }
    }

    private void zero(long from, long end) throws BlockException {
        start(() -> volume.zero(from, end - from, WriteFlag.UNMAP));
    }

    private void copy(long from, long end) throws BlockException {
        for (long at = from; at < end; at += CopyBuffers.BYTES) {
            long offset = at;
            start(() -> {
                ByteBuffer buffer = CopyBuffers.take().limit((int) Math.min(CopyBuffers.BYTES, end - offset));
                snapshot.read(offset, buffer.duplicate());
                volume.write(offset, buffer.duplicate(), WriteFlag.NONE);
                // A request that has failed may have been abandoned with its buffer.
                CopyBuffers.giveBack(buffer);
            });
        }
    }

    private void start(IoAction<BlockException> request) throws BlockException {
        throwFailure();
        slots.acquireUninterruptibly();
        Thread.ofVirtual().name("colo-revert").start(() -> {
            try {
                request.run();
            } catch (BlockException e) {
                failure.compareAndSet(null, e);
            } catch (RuntimeException | Error e) {
                failure.compareAndSet(null, new BlockException(BlockException.Kind.IO, e.toString(), e));
            } finally {
                slots.release();
            }
        });
    }

    private void throwFailure() throws BlockException {
        BlockException first = failure.get();
        if (first != null) {
            throw first.again();
        }
    }
}
