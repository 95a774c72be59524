package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.graph.Gate;
import java.nio.ByteBuffer;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.locks.ReentrantLock;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// One pass over the buffers, in ascending order, that writes them to the disk.
///
/// If a range fails, the pass continues with the next one and fails at the end. Another pass retries
/// what is left.
final class Committer {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    /// Large enough for a disk to stream, and small enough to delay a guest's request by only
    /// milliseconds.
    private static final int STEP_BYTES = 1 << 20;

    /// Concurrent steps, each with a buffer of [#STEP_BYTES].
    private static final int STREAMS = 4;

    private final CommitDevice device;
    private final Layers layers;
    private final Gate disk;

    /// Guards: cursor, failure.
    private final ReentrantLock lock = new ReentrantLock();

    private long cursor;
    private @Nullable BlockException failure;

    Committer(CommitDevice device, Layers layers, Gate disk) {
        this.device = device;
        this.layers = layers;
        this.disk = disk;
    }

    /// Returns when the buffers are empty and the disk is flushed.
    ///
    /// If volatile buffers were already empty, a failed flush is only logged. A retry could not help,
    /// and the guest's own flushes report the error.
    ///
    /// @throws BlockException if a range could not be written; all others have been
    void run() throws BlockException {
        boolean last = !layers.isDurable() && layers.isEmpty();
        try {
            round();
            disk.flush();
            device.progress().written();
        } catch (BlockException e) {
            device.progress().failed(e);
            if (!last) {
                throw e;
            }
            LOG.warn("the failover ends on a disk that cannot be flushed: {}", e.getMessage());
        }
    }

    private void round() throws BlockException {
        try (ExecutorService streams = Executors.newVirtualThreadPerTaskExecutor()) {
            for (int stream = 0; stream < STREAMS; stream++) {
                streams.execute(this::stream);
            }
        }
        lock.lock();
        try {
            if (failure != null) {
                throw failure;
            }
        } finally {
            lock.unlock();
        }
        if (!layers.isEmpty()) {
            throw new BlockException(Kind.IO, "the commit ended before the buffers were empty");
        }
    }

    private void stream() {
        ByteBuffer scratch = CopyBuffers.allocate(STEP_BYTES);
        for (Extent step = nextStep(); step != null; step = nextStep()) {
            try {
                device.commit(step.offset(), step.length(), scratch);
            } catch (BlockException e) {
                remember(e);
            } catch (RuntimeException | Error e) {
                remember(new BlockException(Kind.IO, "the commit failed: " + e, e));
            }
        }
    }

    private @Nullable Extent nextStep() {
        lock.lock();
        try {
            Extent step = layers.nextCommitStep(cursor, STEP_BYTES);
            cursor = step == null ? device.size() : step.end();
            return step;
        } finally {
            lock.unlock();
        }
    }

    private void remember(BlockException cause) {
        lock.lock();
        try {
            if (failure == null) {
                failure = cause;
            }
        } finally {
            lock.unlock();
        }
    }
}
