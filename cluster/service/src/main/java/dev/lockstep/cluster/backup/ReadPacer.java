package dev.lockstep.cluster.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.runtime.Time;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.LongSupplier;

/// Limits the rate at which devices are read, all together, on the clock of the cluster's runtime. Closing it fails
/// further reads. Thread-safe.
final class ReadPacer implements AutoCloseable {
    private final LongSupplier bytesPerSecond;
    private final Budget budget;
    private volatile boolean closed;

    /// What the pacers with a common limit share.
    static final class Budget {
        /// The reading of [Time#nanos] at which the next read may begin.
        private final AtomicLong next = new AtomicLong(Time.nanos());
    }

    /// @param bytesPerSecond returns the present limit without blocking; 0 for none
    ReadPacer(LongSupplier bytesPerSecond, Budget budget) {
        this.bytesPerSecond = bytesPerSecond;
        this.budget = budget;
    }

    /// Returns a view of a device, which does not close it.
    BlockDevice limit(BlockDevice device) {
        return new FilterDevice(device) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                admit(target.remaining());
                child.read(offset, target);
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) {
                return false;
            }
        };
    }

    private void admit(int bytes) throws BlockException {
        long rate = bytesPerSecond.getAsLong();
        long costNanos = rate == 0 ? 0 : (long) (1e9 * bytes / rate);
        long now = Time.nanos();
        long waitNanos = budget.next.getAndUpdate(it -> now + Math.max(0, it - now) + costNanos) - now;
        try {
            if (waitNanos > 0) {
                Time.sleep(Duration.ofNanos(waitNanos));
            }
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            close();
        }
        if (closed) {
            throw new BlockException(BlockException.Kind.IO, "interrupted");
        }
    }

    @Override
    public void close() {
        closed = true;
    }
}
