package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import java.io.IOException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import org.jspecify.annotations.Nullable;

/// Keeps the part of a file that another program has truncated from becoming a hole. Thread-safe.
///
/// A write or a resize would extend the file again, and the missing data would then read as zeroes. A guarded file is
/// therefore measured before and after each change. Once it is too short, all changes, all flushes and the reads of
/// the missing part fail with `CORRUPT`. Files are guarded only on request, because that costs up to two system
/// calls for each write.
///
/// @hidden
public final class TruncationGuard {
    private static final ScopedValue<Boolean> GUARDS_ON_OPEN = ScopedValue.newInstance();
    private static final long NOT_TRUNCATED = Long.MAX_VALUE;

    /// How long the measurement after one write also serves as the one before the next.
    private static final long FRESH_NANOS = 20_000;

    private final BlockDevice device;
    private final OpenFile file;
    private final boolean enabled;
    private final AtomicInteger changesInFlight = new AtomicInteger();

    /// How many bytes at the start of the file are known to have survived the truncation.
    private final AtomicLong intactBytes = new AtomicLong(NOT_TRUNCATED);

    /// The length that the file must have at least, in bytes.
    private volatile long expectedBytes;

    /// When the last measurement after a change ended.
    private volatile long measuredNanos = System.nanoTime() - FRESH_NANOS;

    /// @param device identifies the file in errors
    TruncationGuard(BlockDevice device, OpenFile file) {
        this.device = device;
        this.file = file;
        enabled = GUARDS_ON_OPEN.isBound() && !file.device();
        expectedBytes = file.length();
    }

    /// Runs code that opens an image, and guards each regular file that it opens on this thread.
    public static <T, X extends IOException> T guardingOnOpen(ScopedValue.CallableOp<T, X> opening) throws X {
        return ScopedValue.where(GUARDS_ON_OPEN, true).call(opening);
    }

    boolean isEnabled() {
        return enabled;
    }

    /// Measures the file, and returns whether it has never been found too short. It does not block.
    boolean isIntact() {
        if (!enabled) {
            return true;
        }
        long expected = expectedBytes;
        long length = Posix.cachedLength(file.fd());
        if (length >= 0 && length < Math.min(expected, expectedBytes)) {
            // A change in flight may have extended the file since the truncation, so the hole may begin anywhere.
            intactBytes.accumulateAndGet(changesInFlight.get() > 0 ? 0 : length, Math::min);
        }
        return intactBytes.get() == NOT_TRUNCATED;
    }

    /// Whether a read that has just ended, up to this offset, has returned none of the missing part.
    boolean wasReadable(long end) {
        return (changesInFlight.get() > 0 && isIntact()) || end <= intactBytes.get();
    }

    /// Begins a change, unless the file is truncated. If it returns true, the caller must call [#endChange].
    private boolean beginChange() {
        return countIf(isIntact());
    }

    /// Begins a write that ends at an offset, as [#beginChange] does. In a burst, it reuses the measurement after the
    /// previous write: a write that ends before the file does cannot hide a truncation from [#endChange].
    boolean beginWrite(long end) {
        boolean isFresh = enabled && end < expectedBytes && System.nanoTime() - measuredNanos < FRESH_NANOS;
        return isFresh ? countIf(intactBytes.get() == NOT_TRUNCATED) : beginChange();
    }

    private boolean countIf(boolean intact) {
        if (enabled && intact) {
            changesInFlight.incrementAndGet();
        }
        return intact;
    }

    /// Ends a change, and returns whether the file is still intact.
    boolean endChange() {
        boolean intact = isIntact();
        if (enabled) {
            changesInFlight.decrementAndGet();
            measuredNanos = System.nanoTime();
        }
        return intact;
    }

    /// Makes a change between [#beginChange] and [#endChange].
    void change(IoCall<@Nullable Void> change) throws BlockException {
        if (!beginChange()) {
            throw failure();
        }
        boolean intact;
        try {
            change.run();
        } finally {
            intact = endChange();
        }
        if (!intact) {
            throw failure();
        }
    }

    /// Makes a change that sets the file's length.
    void resize(long bytes, IoCall<@Nullable Void> truncation) throws BlockException {
        change(() -> {
            expectedBytes = Math.min(expectedBytes, bytes);
            truncation.run();
            expectedBytes = bytes;
            return null;
        });
    }

    /// Measures the file, and throws if it has ever been found too short.
    void check() throws BlockException {
        if (!isIntact()) {
            throw failure();
        }
    }

    BlockException failure() {
        return new BlockException(
                Kind.CORRUPT, "%s: another program has truncated the file".formatted(device.description()));
    }
}
