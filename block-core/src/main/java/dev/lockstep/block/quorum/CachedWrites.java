package dev.lockstep.block.quorum;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.InlineWaits;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.checksum.RangeSet;
import dev.lockstep.block.file.BatchWorker;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.BooleanSupplier;
import org.jspecify.annotations.Nullable;

/// Writes to the page cache of all children for a thread that must not block. Thread-safe.
///
/// Even such a write hangs on a frozen file system. A worker therefore executes it, and the caller waits only briefly.
/// Both yield instead of sleeping, because a wake-up takes longer than the writes.
final class CachedWrites {
    private static final int BYTES_MAX = 256 << 10;

    /// How long the worker waits for the next write before it sleeps.
    private static final long LINGER_NANOS = 100_000;

    /// The most writes that are not tried after some were declined, as all are by a remote child.
    private static final int SKIPS_MAX = 1024;

    private static final int ABANDONED = Integer.MIN_VALUE;

    private final ChildIo io;
    private final BatchWorker<Write> worker = new BatchWorker<>(this::execute);
    private final AtomicInteger queued = new AtomicInteger();
    private final AtomicInteger skips = new AtomicInteger();
    private final AtomicInteger nextSkips = new AtomicInteger();
    private volatile CountDownLatch lastAbandoned = new CountDownLatch(0);

    /// @param step the index of the child that is being written: -1 before the first, and their number after the last
    private record Write(List<Voter> children, long offset, ByteBuffer data, AtomicInteger step, CountDownLatch ended) {
        void run() {
            try {
                for (int at = 0; step.compareAndSet(at - 1, at) && at < children.size(); at++) {
                    if (!children.get(at).child().gate().writeNow(offset, data.duplicate())) {
                        return;
                    }
                }
            } catch (BlockException | RuntimeException _) {
                // The blocking write reports the failure.
            } finally {
                ChildIo.BUFFERS.release(data);
                ended.countDown();
            }
        }
    }

    CachedWrites(ChildIo io) {
        this.io = io;
    }

    /// Implements [BlockDevice#writeNow].
    boolean write(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        if (length > BYTES_MAX || lastAbandoned.getCount() > 0 || (skips.get() > 0 && skips.getAndDecrement() > 0)) {
            return false;
        }
        try (RangeLock.@Nullable Hold hold = io.locks.tryExclusive(offset, length)) {
            List<Voter> children = io.ledger.plainVoters(offset, offset + length);
            if (hold == null || children.size() < io.ledger.all().size() || !areReady(children)) {
                return false;
            }
            io.ledger.beginWrite(offset, offset + length);
            if (!io.store.intendNow(offset, length)) {
                return false;
            }
            if (children.size() == 1) {
                return children.getFirst().child().gate().writeNow(offset, source);
            }
            long losses = io.ledger.losses();
            if (writeAll(children, offset, source)
                    && io.ledger.commitWrite(
                            children, offset, offset + length, Fingerprints.checksum(source), false, losses)
                    && losses == io.ledger.losses()) {
                nextSkips.lazySet(0);
                source.position(source.limit());
                return true;
            }
            // The children may differ until the caller repeats the write.
            io.ledger.unsettle(RangeSet.of(offset, offset + length));
            skips.set(nextSkips.updateAndGet(it -> Math.min(SKIPS_MAX, 2 * it + 1)));
            return false;
        }
    }

    private static boolean areReady(List<Voter> children) {
        for (Voter child : children) {
            if (!child.isReady() || child.candidate != null || child.hasLastSeenContents()) {
                return false;
            }
        }
        return true;
    }

    private boolean writeAll(List<Voter> children, long offset, ByteBuffer source) {
        ByteBuffer data =
                ChildIo.BUFFERS.take(source.remaining()).put(source.duplicate()).flip();
        Write write = new Write(children, offset, data, new AtomicInteger(-1), new CountDownLatch(1));
        worker.submit(write);
        queued.incrementAndGet();
        yieldWhile(() -> write.ended.getCount() > 0, InlineWaits.NANOS);
        int step = write.step.getAndSet(ABANDONED);
        if (step < children.size() && write.ended.getCount() > 0) {
            lastAbandoned = write.ended;
            if (step >= 0) {
                children.get(step).addLateWrite(write.ended);
            }
        }
        return step == children.size();
    }

    private void execute(List<Write> batch) {
        queued.addAndGet(-batch.size());
        batch.forEach(Write::run);
        yieldWhile(() -> queued.get() <= 0, LINGER_NANOS);
    }

    @SuppressWarnings("ThreadPriorityCheck")
    private static void yieldWhile(BooleanSupplier condition, long nanos) {
        long began = System.nanoTime();
        while (condition.getAsBoolean() && System.nanoTime() - began < nanos) {
            Thread.yield();
        }
    }
}
