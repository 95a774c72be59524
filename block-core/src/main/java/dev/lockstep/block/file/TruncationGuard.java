package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DurableWrite;
import java.io.IOException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Keeps the part of a file that another program has truncated from becoming a hole. Thread-safe.
///
/// A write or a resize would extend the file again, and the missing data would then read as zeroes. A guarded file is
/// therefore measured before each change. Once it is too short, all changes, all flushes and the reads of the missing
/// part fail with `CORRUPT`. Files are guarded only on request, because that costs a system call for each write.
///
/// A truncation can fall between the measurement and the write. The file then ends where that write does, which the
/// next request notices: a read measures the file if nothing has done so since the last write.
///
/// @hidden
public final class TruncationGuard {
    static final long UNKNOWN_END = -1;

    private static final ScopedValue<Boolean> GUARDS_ON_OPEN = ScopedValue.newInstance();
    private static final ScopedValue<Consumer<BlockException>> CUT_OFF_HANDLER = ScopedValue.newInstance();
    private static final long NOT_TRUNCATED = Long.MAX_VALUE;

    /// A completed write.
    ///
    /// @param request null unless the write is durable
    private record Write(long end, @Nullable DurableWrite request) {}

    private final BlockDevice device;
    private final OpenFile file;

    /// How many users need the guard. The one that had it enabled at the open never leaves.
    private final AtomicInteger users = new AtomicInteger();

    private final AtomicInteger changesInFlight = new AtomicInteger();

    /// How many bytes at the start of the file are known to have survived the truncation.
    private final AtomicLong intactBytes = new AtomicLong(NOT_TRUNCATED);

    /// The length that the file must have at least, in bytes.
    private volatile long expectedBytes;

    /// The write after which the file has not been measured yet.
    private final AtomicReference<@Nullable Write> unmeasured = new AtomicReference<>();

    /// @param device identifies the file in errors
    TruncationGuard(BlockDevice device, OpenFile file) {
        this.device = device;
        this.file = file;
        users.set(GUARDS_ON_OPEN.isBound() ? 1 : 0);
        expectedBytes = file.length();
    }

    /// Runs code that opens an image, and guards each regular file that it opens on this thread.
    public static <T, X extends IOException> T guardingOnOpen(ScopedValue.CallableOp<T, X> opening) throws X {
        return ScopedValue.where(GUARDS_ON_OPEN, true).call(opening);
    }

    /// Runs code that opens an image. If that is cut off already, the handler receives the error and the image opens
    /// anyway. The caller must replace it before any write.
    public static <T, X extends IOException> T acceptingCutOff(
            Consumer<BlockException> handler, ScopedValue.CallableOp<T, X> opening) throws X {
        return ScopedValue.where(CUT_OFF_HANDLER, handler).call(opening);
    }

    /// Throws the error of a format's check for missing data, unless [#acceptingCutOff] handles it.
    public static void rejectCutOff(BlockException error) throws BlockException {
        if (!CUT_OFF_HANDLER.isBound() || error.kind() != BlockException.Kind.CORRUPT) {
            throw error;
        }
        CUT_OFF_HANDLER.get().accept(error);
    }

    /// Guards a file that is open already, until the matching [#disable].
    void enable() {
        users.incrementAndGet();
    }

    /// Ends one [#enable]. A file that was found truncated stays guarded.
    void disable() {
        if (intactBytes.get() == NOT_TRUNCATED && users.decrementAndGet() == 0) {
            changesInFlight.set(0);
        }
    }

    boolean isEnabled() {
        return users.get() > 0 && !file.device();
    }

    /// Measures the file, and returns whether it has never been found too short. It does not block.
    boolean isIntact() {
        if (!isEnabled()) {
            return true;
        }
        long expected = expectedBytes;
        Write before = unmeasured.get();
        long length = Posix.cachedLength(file.fd());
        if (length >= 0 && length < Math.min(expected, expectedBytes)) {
            intactBytes.accumulateAndGet(mayHaveBeenExtendedTo(length) ? 0 : length, Math::min);
        } else if (before != null) {
            unmeasured.compareAndSet(before, null);
        }
        return intactBytes.get() == NOT_TRUNCATED;
    }

    /// Whether a change may have extended the file since its truncation, so that a hole may begin anywhere.
    private boolean mayHaveBeenExtendedTo(long length) {
        // A write becomes the unmeasured one before it stops counting, so the count is read first.
        boolean isChanging = changesInFlight.get() > 0;
        Write last = unmeasured.get();
        return isChanging || (last != null && last.end == length);
    }

    /// Whether a read that has just ended, up to this offset, has returned none of the missing part.
    boolean wasReadable(long end) {
        return ((changesInFlight.get() > 0 || unmeasured.get() != null) && isIntact()) || end <= intactBytes.get();
    }

    /// Begins a change, unless the file is truncated. If it returns true, the caller must call [#endChange].
    boolean beginChange() {
        boolean intact = isIntact();
        if (isEnabled() && intact) {
            changesInFlight.incrementAndGet();
        }
        return intact;
    }

    /// Ends a change, and returns false if it finds the file truncated.
    ///
    /// @param end where a complete write has ended, or [#UNKNOWN_END]
    boolean endChange(long end) {
        if (!isEnabled()) {
            return true;
        }
        boolean isDeferred =
                end != UNKNOWN_END && unmeasured.compareAndSet(null, new Write(end, DurableWrite.current()));
        boolean intact = isDeferred ? intactBytes.get() == NOT_TRUNCATED : isIntact();
        // A change that began before the guard was enabled has not been counted.
        changesInFlight.updateAndGet(count -> Math.max(0, count - 1));
        return intact;
    }

    /// Makes a change between [#beginChange] and [#endChange].
    void change(long end, IoCall<@Nullable Void> change) throws BlockException {
        if (!beginChange()) {
            throw failure();
        }
        long reached = UNKNOWN_END;
        boolean intact;
        try {
            change.run();
            reached = end;
        } finally {
            intact = endChange(reached);
        }
        if (!intact) {
            throw failure();
        }
    }

    /// Makes a change that sets the file's length.
    void resize(long bytes, IoCall<@Nullable Void> truncation) throws BlockException {
        change(UNKNOWN_END, () -> {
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

    /// Checks the file for a flush, unless a write of the same request has done so. That has found every truncation
    /// which preceded the request.
    void checkFlush() throws BlockException {
        Write last = unmeasured.get();
        boolean isChecked = last != null && last.request != null && last.request.equals(DurableWrite.current());
        if (!isChecked || intactBytes.get() != NOT_TRUNCATED) {
            check();
        }
    }

    BlockException failure() {
        return new BlockException(
                Kind.CORRUPT, "%s: another program has truncated the file".formatted(device.description()));
    }
}
