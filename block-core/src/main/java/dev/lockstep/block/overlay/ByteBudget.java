package dev.lockstep.block.overlay;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.QuotaExceeded;
import java.util.concurrent.atomic.AtomicLong;

/// A limit on the bytes that one or more buffers hold together. Thread-safe.
///
/// The warning runs on the requesting thread each time the use rises above 80 % of the limit. It must
/// not block.
public final class ByteBudget {
    private final long limit;
    private final long warningLevel;
    private final Runnable warning;
    private final boolean isQuota;
    private final AtomicLong used = new AtomicLong();

    /// A budget of `limit` bytes.
    public ByteBudget(long limit, Runnable warning) {
        this(limit, warning, false);
    }

    private ByteBudget(long limit, Runnable warning, boolean isQuota) {
        this.isQuota = isQuota;
        this.limit = limit;
        this.warningLevel = limit / 5 * 4;
        this.warning = warning;
    }

    /// A budget that is never exceeded.
    public static ByteBudget unlimited() {
        return new ByteBudget(Long.MAX_VALUE, () -> {});
    }

    /// Returns a client's own budget, whose exhaustion is not a failure of the server.
    public static ByteBudget quota(long limit) {
        return new ByteBudget(limit, () -> {}, true);
    }

    /// Returns the error of a request for which [#reserve] has failed.
    BlockException exhausted(BlockDevice device, String operation, long offset, long length) {
        String reason = "%s, %d of %d bytes are in use"
                .formatted(isQuota ? "it has reached its limit" : "the buffers are full", used(), limit);
        BlockException full = BlockException.at(Kind.NO_SPACE, device, operation, offset, length, reason);
        return isQuota ? new BlockException(Kind.NO_SPACE, full.getMessage(), new QuotaExceeded()) : full;
    }

    /// How many bytes may be used.
    public long limit() {
        return limit;
    }

    /// How many are used.
    public long used() {
        return used.get();
    }

    /// Reserves bytes. Returns false, and reserves nothing, if fewer are left.
    boolean reserve(long bytes) {
        long before = used.get();
        while (bytes <= limit - before) {
            long witness = used.compareAndExchange(before, before + bytes);
            if (witness == before) {
                if (before <= warningLevel && before + bytes > warningLevel) {
                    warning.run();
                }
                return true;
            }
            before = witness;
        }
        return false;
    }

    /// Charges bytes that are already stored, even beyond the limit.
    void charge(long bytes) {
        used.addAndGet(bytes);
    }

    void release(long bytes) {
        used.addAndGet(-bytes);
    }
}
