package dev.lockstep.block.intent;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.file.FileErrors;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Path;
import java.time.Duration;
import java.util.BitSet;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.LockSupport;
import java.util.function.LongSupplier;

/// The write-intent bitmap of a replicated disk (DRBD's activity log): a [WriteIntentFile] and the policy for
/// using it. The pair, the agent and the quorum share it.
///
/// Scattered writes share their syncs through reservations ([ReservationPolicy]). No method reports those as marks.
///
/// A bitmap that cannot be written does not stop the guest. It is **disabled** instead: its file is
/// invalidated, so that the whole disk is resynchronised after a crash.
///
/// Any thread may mark. The caller serialises [#rebase], [#moveBaseline], [#disown], [#settle] and
/// [#clear].
@SuppressWarnings("InvalidBlockTag")
public final class WriteIntentBitmap implements Closeable {
    /// How many regions are marked at once for a sequential writer, since each mark costs a sync.
    private static final int REGIONS_AHEAD = 16;

    /// Reservations outlast their burst by at most twice this time.
    private static final Duration REVIEW_INTERVAL = Duration.ofMillis(500);

    /// Receives the failures of a bitmap.
    @FunctionalInterface
    public interface Listener {
        /// Called when the bitmap changes from enabled to disabled.
        void disabled(BlockException cause);

        /// Called if the file can be neither invalidated nor deleted, so that the next process would trust
        /// it. By default the operation fails. If this method returns, the bitmap is disabled anyway.
        default void notInvalidated(BlockException failure) throws BlockException {
            throw failure;
        }
    }

    private final BitmapPath file;
    private final WriteIntentFile log;
    private final long diskBytes;
    private final Listener listener;
    private final LongSupplier nanoClock;
    private final ReservationPolicy policy;
    private final AtomicBoolean disabled = new AtomicBoolean();
    private volatile boolean closed;

    /// Takes ownership of an open log.
    ///
    /// @param file the log's file, which is deleted if it cannot be invalidated
    public WriteIntentBitmap(Path file, WriteIntentFile log, long diskBytes, Listener listener) {
        this(file, log, diskBytes, listener, System::nanoTime);
    }

    WriteIntentBitmap(Path file, WriteIntentFile log, long diskBytes, Listener listener, LongSupplier nanoClock) {
        this.file = new BitmapPath(file);
        this.log = log;
        this.diskBytes = diskBytes;
        this.listener = listener;
        this.nanoClock = nanoClock;
        this.policy = new ReservationPolicy(log, nanoClock.getAsLong());
    }

    /// Whether a failure has disabled the bitmap.
    public boolean isDisabled() {
        return disabled.get();
    }

    /// Returns the generation of the replica to which the marks refer, or [WriteIntentFile#NOTHING].
    public UUID baseline() {
        return isDisabled() ? WriteIntentFile.NOTHING : log.baseline();
    }

    /// Returns the number of regions.
    public long regions() {
        return log.regions();
    }

    /// Returns the first marked region at or after `from`, or [#regions] if there is none.
    public long nextMarked(long from) {
        return log.nextMarked(from);
    }

    /// Returns the first marked region from `from` to before `end`, or `end` if there is none.
    public long nextMarked(long from, long end) {
        return log.marks().nextSet(from, end);
    }

    /// Returns the first unmarked region from `from` to before `end`, or `end` if there is none.
    public long nextUnmarked(long from, long end) {
        return log.marks().nextClear(from, end);
    }

    /// Returns the number of marked regions.
    public long markedRegions() {
        return log.marks().count();
    }

    /// Sets the bits of all clusters in marked regions.
    ///
    /// @param clusterBytes a power of two, at most [WriteIntentFile#REGION_BYTES]
    public void addMarkedTo(ClusterBitmap clusters, int clusterBytes) {
        long perRegion = WriteIntentFile.REGION_BYTES / clusterBytes;
        for (long region = nextMarked(0), end; region < regions(); region = nextMarked(end)) {
            end = nextUnmarked(region + 1, regions());
            clusters.set(region * perRegion, Math.min(clusters.size(), end * perRegion));
        }
    }

    /// Marks a range that is about to be written, if that needs no I/O.
    public boolean markNow(long offset, long length) {
        if (isDisabled() || log.markNow(offset, length)) {
            return true;
        }
        boolean isMarked = log.markReserved(offset, length);
        if (isMarked) {
            policy.recordMark(offset / WriteIntentFile.REGION_BYTES);
        }
        return isMarked;
    }

    /// Durably marks a range that is about to be written.
    public void mark(long offset, long length) throws BlockException {
        if (markNow(offset, length)) {
            return;
        }
        long previous = offset / WriteIntentFile.REGION_BYTES - 1;
        boolean isSequential = previous >= 0 && log.marks().get(previous);
        long ahead = isSequential ? (long) REGIONS_AHEAD * WriteIntentFile.REGION_BYTES : 0;
        long began = nanoClock.getAsLong();
        policy.recordMark(offset / WriteIntentFile.REGION_BYTES);
        try {
            log.mark(offset, Math.min(diskBytes - offset, Math.max(length, ahead)));
        } catch (BlockException e) {
            disable(e);
        }
        if (policy.recordWait(began, nanoClock.getAsLong())) {
            Thread.ofVirtual().name("write-intent-reservations").start(this::reviewBurst);
        }
    }

    private void reviewBurst() {
        boolean continues;
        do {
            LockSupport.parkNanos(REVIEW_INTERVAL.toNanos());
            continues = policy.review(nanoClock.getAsLong());
            storeReleases();
        } while (continues);
    }

    private void storeReleases() {
        try {
            if (!isDisabled()) {
                log.flush();
            }
        } catch (BlockException _) {
            // The file still covers every mark. The next mark or flush repeats the store, and handles its failure.
        }
    }

    /// Marks everything and refers to another generation. Success enables a disabled bitmap again, unless its file
    /// has been deleted.
    public void rebase(UUID generation) throws BlockException {
        try {
            log.rebase(generation);
            disabled.set(file.isUnlinked());
        } catch (BlockException e) {
            disable(e);
        }
    }

    /// Refers to another generation, whose replica differs at most in the marked regions.
    public void moveBaseline(UUID generation) throws BlockException {
        try {
            log.name(generation);
        } catch (BlockException e) {
            disable(e);
        }
    }

    /// Returns the 512 bytes of [#storeNote]. They are zeroes in a new file, and have no checksum.
    public ByteBuffer readNote() throws BlockException {
        return log.readNote();
    }

    /// Durably stores 512 bytes of the owner's own data.
    public void storeNote(ByteBuffer sector) throws BlockException {
        try {
            log.storeNote(sector);
        } catch (BlockException e) {
            disable(e);
        }
    }

    /// Makes the bitmap refer to no generation.
    public void disown() throws BlockException {
        try {
            log.disown();
        } catch (BlockException e) {
            disable(e);
        }
    }

    /// Records that the disk equals the replica of a generation. No write may be in progress.
    public void settle(UUID generation) throws BlockException {
        log.settle(generation);
    }

    /// Whether a region has not been written since the previous call for it.
    public boolean isIdle(long region) {
        return log.isIdle(region);
    }

    /// Clears the mark of a region that is in sync. No write to it may be in progress.
    public void clear(long region) {
        log.clear(region);
    }

    /// Returns the marked regions from `from` to before `to` that have not been written since the previous call for
    /// them. Bit 0 is the region `from`.
    public BitSet idleRegions(long from, long to) {
        return log.idleRegions(from, to);
    }

    /// Clears the marks of the regions from `from` to before `to`, which are in sync. No write to them may be in
    /// progress.
    public void clear(long from, long to) {
        log.clear(from, to);
    }

    /// Stores the cleared marks.
    public void flush() throws BlockException {
        try {
            if (!isDisabled()) {
                log.flush();
            }
        } catch (BlockException e) {
            if (!closed) {
                disable(e);
            }
        }
    }

    /// Stores the marks once more, so that they survive a write that the drive has dropped. Called at a clean stop.
    public void storeAgain() throws BlockException {
        log.changeMarkedPages();
        flush();
    }

    private void disable(BlockException cause) throws BlockException {
        if (closed) {
            // The file is still valid, and a successor may have opened it.
            throw cause;
        }
        try {
            log.disown();
        } catch (BlockException _) {
            deleteFile();
        }
        if (!disabled.getAndSet(true)) {
            listener.disabled(cause);
        }
    }

    private void deleteFile() throws BlockException {
        try {
            file.delete();
        } catch (IOException e) {
            listener.notInvalidated(new BlockException(
                    BlockException.Kind.IO, "cannot write or delete %s: %s".formatted(file, FileErrors.reason(e)), e));
        }
    }

    /// Closes the file, with a flush only to release reservations. Later changes fail, and leave the file as it is.
    @Override
    public void close() throws BlockException {
        closed = true;
        if (policy.endBurst()) {
            storeReleases();
        }
        log.close();
    }
}
