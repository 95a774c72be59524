package dev.lockstep.block.file;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.DurableWrite;
import dev.lockstep.block.IoCall;
import java.io.IOException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;

/// Keeps the part of a file that another program has truncated from being read as a hole. Thread-safe.
///
/// A write or a resize would extend the file again, so a guarded file is measured before each change and for each
/// flush. A read measures it if nothing has done so since the last write, which may have followed the truncation.
///
/// A *redundant* file is a raw image that has another current copy, and that its owner measures regularly. Its writes
/// need no measurement, nor does the flush of a [DurableWrite]: a write extends the file only to its own end, so it
/// stays too short. A resize and a write to the end of the file would hide that, and are still measured.
///
/// Once the file has been found too short, all changes, all flushes and the reads of the missing part fail with
/// `CORRUPT`. If a write may have extended it, all reads fail. Files are guarded only on request.
public final class TruncationGuard {
    static final long UNKNOWN_END = -1;

    private static final ScopedValue<BooleanSupplier> GUARDS_ON_OPEN = ScopedValue.newInstance();
    private static final ScopedValue<Consumer<BlockException>> CUT_OFF_HANDLER = ScopedValue.newInstance();
    private static final long NOT_TRUNCATED = Long.MAX_VALUE;
    private static final Writes NONE = new Writes(0);

    /// Completed writes, as a Bloom filter of the offsets at which they have ended.
    private record Writes(long ends) {
        static long bit(long end) {
            return 1L << (end % 61);
        }
    }

    private final BlockDevice device;
    private final OpenFile file;
    private final BooleanSupplier isRedundant = GUARDS_ON_OPEN.orElse(() -> false);

    /// How many users need the guard. The one that had it enabled at the open never leaves.
    private final AtomicInteger users = new AtomicInteger();

    private final AtomicInteger changesInFlight = new AtomicInteger();

    /// How many bytes at the start of the file are known to have survived the truncation.
    private final AtomicLong intactBytes = new AtomicLong(NOT_TRUNCATED);

    /// The length that the file must have at least, in bytes.
    private volatile long expectedBytes;

    /// The writes since the last measurement. Each write replaces the object, so its identity reveals a new one.
    private final AtomicReference<Writes> unmeasured = new AtomicReference<>(NONE);

    /// @param device identifies the file in errors
    TruncationGuard(BlockDevice device, OpenFile file) {
        this.device = device;
        this.file = file;
        users.set(GUARDS_ON_OPEN.isBound() ? 1 : 0);
        expectedBytes = file.length();
    }

    /// Runs code that opens an image, and guards each regular file that it opens on this thread.
    public static <T, X extends IOException> T guardingOnOpen(ScopedValue.CallableOp<T, X> opening) throws X {
        return guardingOnOpen(() -> false, opening);
    }

    /// Runs code that opens an image, and guards its files as redundant ones while a test holds. That must not block.
    public static <T, X extends IOException> T guardingOnOpen(
            BooleanSupplier isRedundant, ScopedValue.CallableOp<T, X> opening) throws X {
        return ScopedValue.where(GUARDS_ON_OPEN, isRedundant).call(opening);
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
        Writes before = unmeasured.get();
        long length = Posix.cachedLength(file.fd());
        if (length >= 0 && length < Math.min(expected, expectedBytes)) {
            intactBytes.accumulateAndGet(mayHaveBeenExtendedTo(length) ? 0 : length, Math::min);
        } else {
            unmeasured.compareAndSet(before, NONE);
        }
        return intactBytes.get() == NOT_TRUNCATED;
    }

    /// Whether a change may have extended the file since its truncation, so that a hole may begin anywhere.
    private boolean mayHaveBeenExtendedTo(long length) {
        // A write becomes unmeasured before it stops counting, so the count is read first.
        return changesInFlight.get() > 0 || (unmeasured.get().ends & Writes.bit(length)) != 0;
    }

    /// Whether a read that has just ended, up to this offset, has returned none of the missing part.
    boolean wasReadable(long end) {
        return ((changesInFlight.get() > 0 || unmeasured.get().ends != 0) && isIntact()) || end <= intactBytes.get();
    }

    /// Begins a change, unless the file is truncated. If it returns true, the caller must call [#endChange].
    ///
    /// @param end where a write will end, or [#UNKNOWN_END]
    boolean beginChange(long end) {
        boolean isDeferred = end != UNKNOWN_END && end < expectedBytes && isRedundant.getAsBoolean();
        boolean intact = isDeferred ? intactBytes.get() == NOT_TRUNCATED : isIntact();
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
        if (end != UNKNOWN_END) {
            unmeasured.updateAndGet(earlier -> new Writes(earlier.ends | Writes.bit(end)));
        }
        boolean intact = end == UNKNOWN_END ? isIntact() : intactBytes.get() == NOT_TRUNCATED;
        // A change that began before the guard was enabled has not been counted.
        changesInFlight.updateAndGet(count -> Math.max(0, count - 1));
        return intact;
    }

    /// Makes a change between [#beginChange] and [#endChange].
    void change(long end, IoCall<@Nullable Void, BlockException> change) throws BlockException {
        if (!beginChange(end)) {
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
    void resize(long bytes, IoCall<@Nullable Void, BlockException> truncation) throws BlockException {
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

    /// Checks the file for a flush.
    void checkFlush() throws BlockException {
        if (DurableWrite.current() == null || !isRedundant.getAsBoolean() || intactBytes.get() != NOT_TRUNCATED) {
            check();
        }
    }

    BlockException failure() {
        return new BlockException(
                Kind.CORRUPT, "%s: another program has truncated the file".formatted(device.description()));
    }
}
