package dev.lockstep.cluster.pool;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Extent;
import dev.lockstep.block.IoCall;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.runtime.Time;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// The snapshot behind a clone. A request waits while no copy of the snapshot is available, because a failure
/// would count against the clone's own disk. A block that the snapshot has lost fails, as a bad block. Thread-safe.
final class CloneSource extends FilterDevice {
    private static final Duration RETRY_INTERVAL = Duration.ofMillis(200);

    private final AtomicInteger requests = new AtomicInteger();
    private volatile @Nullable String obstacle;
    private volatile boolean closed;
    private final AtomicLong readBytes = new AtomicLong();

    /// Takes ownership of the snapshot.
    CloneSource(BlockDevice snapshot) {
        super(snapshot);
    }

    @Override
    public void read(long offset, ByteBuffer target) throws BlockException {
        int start = target.position();
        boolean _ = repeat(() -> {
            child.read(offset, target.position(start));
            return true;
        });
        readBytes.addAndGet(target.limit() - start);
    }

    @Override
    public boolean readNow(long offset, ByteBuffer target) {
        return false;
    }

    @Override
    public List<Extent> extents(long offset, long length) throws BlockException {
        return repeat(() -> child.extents(offset, length));
    }

    private <T> T repeat(IoCall<T, BlockException> request) throws BlockException {
        requests.incrementAndGet();
        try {
            while (true) {
                try {
                    T result = request.run();
                    obstacle = null;
                    return result;
                } catch (BlockException e) {
                    boolean isLost = BadBlock.isCauseOf(e);
                    obstacle = isLost ? null : e.getMessage();
                    if (closed || isLost) {
                        throw e;
                    }
                }
                Time.sleep(RETRY_INTERVAL);
            }
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new BlockException(BlockException.Kind.GONE, description() + ": the request was interrupted", e);
        } finally {
            requests.decrementAndGet();
        }
    }

    /// Returns how much has been read so far.
    long readBytes() {
        return readBytes.get();
    }

    /// Whether a request is in progress.
    boolean isBusy() {
        return requests.get() > 0;
    }

    /// Returns why requests wait; null if the last one has succeeded.
    @Nullable
    String obstacle() {
        return obstacle;
    }

    /// Fails the requests that wait, and all later ones.
    @Override
    public void close() throws BlockException {
        closed = true;
        child.close();
    }
}
