package dev.lockstep.colo.secondary;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.overlay.BeforeImages;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;
import java.util.concurrent.locks.LockSupport;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A write-back queue for small writes of the primary whose before-images are not durable yet.
///
/// The disk must not change before the before-images are synced. A write without FUA need not be
/// durable either, so it is acknowledged once it is queued. One sync then covers a batch, which is
/// written to the disk about 5 ms later. A flush, a checkpoint and a failover call [#drain] first.
///
/// If a batch fails during a session, the failure is reported like that of a request, the queue is
/// discarded, and [#drain] fails for the rest of the session. The primary still tracks those writes as
/// unflushed. After the session a failure cannot be reported, so the batch is kept and retried.
///
/// Thread-safe.
final class DeferredWrites {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.colo");

    private static final int WRITE_BYTES_MAX = 128 << 10;
    private static final int BATCH_BYTES = 2 << 20;
    private static final int PAGE_BYTES = 4096;
    private static final long DELAY_NANOS = TimeUnit.MILLISECONDS.toNanos(5);

    private record Write(long offset, ByteBuffer data) {}

    /// Writes of which no two touch the same page, so that their order does not matter.
    private static final class Batch {
        final ByteBuffer memory = CopyBuffers.allocate(BATCH_BYTES);
        final List<Write> writes = new ArrayList<>();
        final Set<Long> pages = new HashSet<>();

        @Nullable
        BeforeImages images;

        boolean add(long offset, ByteBuffer source) {
            int length = source.remaining();
            long first = offset / PAGE_BYTES;
            long end = Math.ceilDiv(offset + length, PAGE_BYTES);
            int position = pages.size() * PAGE_BYTES;
            if (position + (end - first) * PAGE_BYTES > BATCH_BYTES) {
                return false;
            }
            for (long page = first; page < end; page++) {
                if (pages.contains(page)) {
                    return false;
                }
            }
            for (long page = first; page < end; page++) {
                pages.add(page);
            }
            writes.add(
                    new Write(offset, memory.slice(position, length).put(source).flip()));
            return true;
        }

        Batch cleared() {
            writes.clear();
            pages.clear();
            images = null;
            return this;
        }
    }

    private final Gate disk;
    private final Consumer<BlockException> failureListener;
    private final Flusher drainer = Flusher.retrying(this::applyAll);

    private final ReentrantLock lock = new ReentrantLock();

    // Guarded by `lock`, which is never held across I/O. At most two batches are ever allocated.
    private @Nullable Batch filling;
    private @Nullable Batch applying;
    private @Nullable Batch spare;
    private boolean scheduled;
    private boolean inSession;
    private @Nullable BlockException lost;

    /// @param failureListener receives the cause when writes of a session are discarded
    DeferredWrites(Gate disk, Consumer<BlockException> failureListener) {
        this.disk = disk;
        this.failureListener = failureListener;
    }

    /// Returns whether a write of this length may be queued.
    static boolean accepts(int length) {
        return length <= WRITE_BYTES_MAX;
    }

    /// Notes that a session has begun or ended.
    void setInSession(boolean open) {
        lock.lock();
        try {
            inSession = open;
        } finally {
            lock.unlock();
        }
    }

    /// Returns whether every acknowledged write has reached the disk.
    boolean isEmpty() {
        lock.lock();
        try {
            return filling == null && applying == null && lost == null;
        } finally {
            lock.unlock();
        }
    }

    /// Queues a copy of a write whose range is saved in `images`, unless the queue must be drained first.
    /// Never blocks.
    boolean offer(BeforeImages images, long offset, ByteBuffer source) {
        lock.lock();
        try {
            if (lost != null || !accepts(source.remaining())) {
                return false;
            }
            if (filling == null) {
                filling = spare == null ? new Batch() : spare;
                spare = null;
                filling.images = images;
            }
            if (!scheduled) {
                Thread.ofVirtual().name("colo-write-back").start(this::drainLater);
                scheduled = true;
            }
            return filling.add(offset, source);
        } finally {
            lock.unlock();
        }
    }

    /// Returns when every write queued before this call is on the disk. It does not flush the disk.
    void drain() throws BlockException {
        if (!isEmpty()) {
            drainer.flush();
        }
    }

    /// Drains what a closed session left, except the writes whose loss was reported.
    void finishSession() throws BlockException {
        lock.lock();
        try {
            lost = null;
        } finally {
            lock.unlock();
        }
        drain();
    }

    private void drainLater() {
        LockSupport.parkNanos(DELAY_NANOS);
        lock.lock();
        try {
            scheduled = false;
        } finally {
            lock.unlock();
        }
        try {
            drain();
        } catch (BlockException e) {
            LOG.debug("the next drain reports this failure: {}", e.getMessage());
        }
    }

    private @Nullable Void applyAll() throws BlockException {
        try {
            // A batch that failed after its session comes first.
            apply(retained());
            apply(takeFilling());
            return null;
        } catch (BlockException e) {
            throw discard(e);
        } catch (RuntimeException | Error e) {
            throw discard(new BlockException(Kind.IO, "write-back to %s: %s".formatted(disk.description(), e), e));
        }
    }

    private @Nullable Batch retained() throws BlockException {
        lock.lock();
        try {
            if (lost != null) {
                throw lost.again();
            }
            return applying;
        } finally {
            lock.unlock();
        }
    }

    private @Nullable Batch takeFilling() {
        lock.lock();
        try {
            applying = filling;
            filling = null;
            return applying;
        } finally {
            lock.unlock();
        }
    }

    private void apply(@Nullable Batch batch) throws BlockException {
        if (batch == null || batch.images == null) {
            return;
        }
        batch.images.flush();
        AtomicReference<@Nullable BlockException> failure = new AtomicReference<>();
        try (ExecutorService threads = Executors.newVirtualThreadPerTaskExecutor()) {
            for (Write write : batch.writes) {
                if (!disk.writeNow(write.offset(), write.data().rewind())) {
                    threads.execute(() -> write(write, failure));
                }
            }
        }
        BlockException cause = failure.get();
        if (cause != null) {
            throw cause;
        }
        lock.lock();
        try {
            spare = batch.cleared();
            applying = null;
        } finally {
            lock.unlock();
        }
    }

    private void write(Write write, AtomicReference<@Nullable BlockException> failure) {
        try {
            disk.write(write.offset(), write.data(), WriteFlag.NONE);
        } catch (BlockException e) {
            failure.set(e);
        } catch (RuntimeException | Error e) {
            failure.set(new BlockException(Kind.IO, "write-back to %s: %s".formatted(disk.description(), e), e));
        }
    }

    private BlockException discard(BlockException cause) {
        lock.lock();
        try {
            if (!inSession || lost != null) {
                return cause;
            }
            lost = cause;
            filling = null;
            applying = null;
        } finally {
            lock.unlock();
        }
        failureListener.accept(cause);
        return cause;
    }
}
