package dev.lockstep.block.job;

import dev.lockstep.block.Abandonment;
import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Abortable;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.WriteTracker;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.Objects;
import java.util.Set;
import java.util.function.Consumer;
import java.util.function.LongSupplier;
import org.jspecify.annotations.Nullable;

/// The filter of a mirror job, which marks guest writes as dirty or also sends them to the target.
///
/// A write is marked after it completes and before it is acknowledged, so the copy that takes the mark reads the
/// new data. In write-blocking mode, overlapping writes reach both disks in the same order. A write to a range that
/// is being copied is only marked, since the copy may have read the older data.
final class MirrorFilter extends FilterDevice implements WriteTracker, Abortable {
    /// The time-out applies to each part of this size of a zero request.
    private static final long ZERO_STEP_BYTES = 64 << 20;

    private final DirtyClusters dirty;

    /// The guest's writes that have been sent to the target.
    private final DirtyClusters sent;

    /// Held by the requests of write-blocking mode. A flush holds the byte after the end of the disk.
    private final RangeLock ranges = new RangeLock();

    /// The target in write-blocking mode; null in background mode.
    private volatile @Nullable Gate mirror;

    /// Whether the job is ending, so that no more writes go to the target.
    private volatile boolean over;

    /// The unit of copying in bytes.
    private volatile long unit = 1;

    /// Whether the target must receive whole units, since the rest of a partial one would hide its future backing
    /// image.
    private volatile boolean wholeUnits;

    private volatile boolean allocatesZeroes;

    private final ClusterBitmap nothing;

    private volatile @Nullable BlockException failure;

    /// The clusters of the current pass; null during the first pass, which copies everything.
    private volatile @Nullable ClusterBitmap copied;

    /// The offset up to which the current pass is done. Set before [#copied] changes.
    private volatile LongSupplier copiedBytes = () -> 0;

    /// The requests to the target for which the guest waits.
    private final Abandonment targetCalls = new Abandonment();

    private volatile Consumer<BlockException> onAbort = _ -> {};

    /// Receives the guest's flushes in write-blocking mode; null until the first pass is durable.
    private volatile @Nullable CopiedData flushed;

    private volatile Duration timeout = LiveOptions.GUEST_TIMEOUT;

    /// Whether a time-out only ends write-blocking mode, until [#resumeWriting].
    private volatile boolean fallsBack;

    /// Whether no flush of the guest has begun since its last write.
    private volatile boolean hasUnflushedWrites = true;

    MirrorFilter(Gate source, int granularity) {
        super(source);
        dirty = new DirtyClusters(source.size(), granularity);
        sent = new DirtyClusters(source.size(), granularity);
        nothing = dirty.take();
    }

    @Override
    public boolean isTracking() {
        return !over;
    }

    /// The ranges written since the current pass began.
    DirtyClusters dirty() {
        return dirty;
    }

    /// The bytes that are dirty for the next pass; 0 during the first pass.
    long laterBytes() {
        return copied == null ? 0 : dirty.bytes();
    }

    /// Whether the target has all data and receives all writes.
    boolean isSynced() {
        return mirror != null && nothing.equals(copied) && dirty.bytes() == 0;
    }

    boolean hasUnflushedWrites() {
        return hasUnflushedWrites;
    }

    /// Whether the filter is in write-blocking mode.
    boolean writesThrough() {
        return mirror != null;
    }

    /// Switches to write-blocking mode, unless [#stopWriting] is called first or concurrently. No request may be in
    /// flight.
    ///
    /// @param shallow whether the target gets a backing image at the end
    /// @param allocate whether zero requests to a shallow target must not unmap
    void writeTo(Gate target, int unitBytes, boolean shallow, boolean allocate) {
        unit = unitBytes;
        allocatesZeroes = allocate;
        wholeUnits = shallow;
        mirror = target;
        if (over) {
            mirror = null;
        }
    }

    /// Stops writing to the target and waits for such writes in flight.
    void stopWriting() {
        over = true;
        mirror = null;
        awaitRequests();
    }

    /// Waits for the requests of write-blocking mode that are in flight.
    void awaitRequests() {
        ranges.exclusive(0, size() + 1).close();
    }

    void forwardFlushes(CopiedData target) {
        flushed = target;
    }

    void setTimeout(Duration limit) {
        timeout = limit;
    }

    /// Makes a time-out switch to background mode instead of failing the job.
    void fallBackOnTimeout() {
        fallsBack = true;
    }

    /// Returns to write-blocking mode after a time-out, when the late requests have ended. A pass that has not ended
    /// becomes dirty again. Call it between two passes.
    void resumeWriting(Gate target) {
        if (mirror == null) {
            awaitRequests();
            targetCalls.awaitLate();
            dirty.addAll(Objects.requireNonNull(copied));
            endCopy();
            writeTo(target, (int) unit, wholeUnits, allocatesZeroes);
        }
    }

    /// Marks all of the guest's writes as dirty again.
    void resend() {
        awaitRequests();
        dirty.addAll(sent.take());
    }

    /// Begins the pass that copies everything.
    void beginFirstCopy() {
        copiedBytes = () -> 0;
        copied = null;
        awaitRequests();
    }

    private void callTarget(IoAction<BlockException> call) throws BlockException {
        callTarget(() -> 0, call);
    }

    /// Runs requests to the target for which the guest waits, until [#abort]. A time-out without progress fails
    /// the job, unless it falls back.
    void callTarget(LongSupplier progress, IoAction<BlockException> call) throws BlockException {
        long start = System.nanoTime();
        try {
            targetCalls.run(timeout, progress, call);
        } catch (BlockException e) {
            if (e.kind() == Kind.TIMEOUT && fallsBack) {
                mirror = null;
                throw e;
            }
            if (e.kind() != Kind.TIMEOUT || System.nanoTime() - start < timeout.toNanos()) {
                throw e;
            }
            BlockException stall = new BlockException(
                    Kind.INVALID,
                    "the disk stopped waiting for the job's target (%s): check the target's storage"
                            .formatted(e.getMessage()));
            abort(stall);
            throw stall;
        }
    }

    /// Returns and clears the last error of a write to the target; null if there was none.
    @Nullable
    BlockException takeFailure() {
        BlockException cause = failure;
        failure = null;
        return cause;
    }

    /// Begins a pass and returns its clusters.
    ClusterBitmap beginCopy() {
        // Writes in flight that saw the old bitmap hold their range locks.
        ClusterBitmap next = dirty.take();
        sent.addAll(next);
        copiedBytes = () -> 0;
        copied = next;
        ranges.exclusive(0, size()).close();
        return next;
    }

    /// Tracks the progress of the current pass. Writes behind it go to the target again.
    void track(DeviceCopy copy) {
        copiedBytes = copy::doneBytes;
    }

    /// Wraps the disk for the copy, so that reading a range clears its dirty marks.
    BlockDevice read(Gate disk) {
        return new FilterDevice(disk) {
            @Override
            public void read(long offset, ByteBuffer target) throws BlockException {
                dirty.remove(offset, target.remaining());
                super.read(offset, target);
            }

            @Override
            public boolean readNow(long offset, ByteBuffer target) throws BlockException {
                dirty.remove(offset, target.remaining());
                return super.readNow(offset, target);
            }
        };
    }

    /// Ends the current pass.
    void endCopy() {
        copied = nothing;
    }

    /// Stops waiting for the target, and fails the job.
    @Override
    public void abort(BlockException cause) {
        onAbort.accept(cause);
        over = true;
        mirror = null;
        targetCalls.abandon(cause);
    }

    /// Sets the listener for [#abort]. It must not block.
    void onAbort(Consumer<BlockException> listener) {
        onAbort = listener;
    }

    @Override
    public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        ByteBuffer again = source.duplicate();
        change(
                offset,
                source.remaining(),
                () -> super.write(offset, source, flags),
                target -> write(target, offset, again, flags));
    }

    /// Writes copies of the data, because an abandoned write outlives the guest's buffer.
    private void write(Gate target, long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
        for (int done = 0; done < source.remaining(); done += CopyBuffers.BYTES) {
            long at = offset + done;
            int length = Math.min(CopyBuffers.BYTES, source.remaining() - done);
            ByteBuffer copy = ByteBuffer.allocate(length).put(0, source, source.position() + done, length);
            callTarget(() -> target.write(at, copy, flags));
        }
    }

    /// Returns false in write-blocking mode, since even a buffered write to the target can hang.
    @Override
    public boolean writeNow(long offset, ByteBuffer source) throws BlockException {
        int length = source.remaining();
        if (mirror != null) {
            return false;
        }
        try {
            return super.writeNow(offset, source);
        } finally {
            hasUnflushedWrites = true;
            dirty.add(offset, length);
        }
    }

    @Override
    public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
        change(offset, length, () -> super.zero(offset, length, flags), target -> {
            for (long done = 0; done < length; done += ZERO_STEP_BYTES) {
                long at = offset + done;
                long step = Math.min(ZERO_STEP_BYTES, length - done);
                callTarget(() -> zero(target, at, step, WriteFlag.without(flags, WriteFlag.FAST)));
            }
        });
    }

    private void zero(Gate target, long offset, long length, Set<WriteFlag> flags) throws BlockException {
        if (wholeUnits) {
            OwnZeroes.put(
                    target, offset, length, allocatesZeroes ? WriteFlag.without(flags, WriteFlag.MAY_UNMAP) : flags);
        } else {
            target.zero(offset, length, flags);
        }
    }

    @Override
    public void discard(long offset, long length) throws BlockException {
        change(offset, length, () -> super.discard(offset, length), target -> dirty.add(offset, length));
    }

    @Override
    public void flush() throws BlockException {
        hasUnflushedWrites = false;
        super.flush();
        CopiedData data = flushed;
        if (data != null && mirror != null) {
            try (var _ = ranges.shared(size(), 1)) {
                Gate target = mirror;
                boolean _ = target != null && succeeds(_ -> callTarget(data::flush), target);
            }
        }
    }

    private void change(
            long offset, long length, IoAction<BlockException> onDisk, IoConsumer<Gate, BlockException> onMirror)
            throws BlockException {
        boolean done = false;
        boolean mirrored = mirror != null;
        try (var _ = mirrored ? ranges.exclusive(offset, length) : null) {
            onDisk.run();
            Gate target = mirrored ? mirror : null;
            if (target != null && !isOnlyNoted(offset, length)) {
                done = succeeds(onMirror, target);
                sent.add(offset, length);
            }
        } finally {
            hasUnflushedWrites = true;
            if (!done) {
                dirty.add(offset, length);
            }
        }
    }

    /// Records a failure of the target, which never fails the guest's write.
    boolean succeeds(IoConsumer<Gate, BlockException> onMirror, Gate target) {
        try {
            onMirror.run(target);
            return true;
        } catch (BlockException e) {
            failure = e;
            return false;
        }
    }

    private boolean isOnlyNoted(long offset, long length) {
        long end = offset + length;
        boolean whole = offset % unit == 0 && (end % unit == 0 || end == size());
        return (wholeUnits && !whole) || isCopied(offset, length);
    }

    private boolean isCopied(long offset, long length) {
        ClusterBitmap clusters = copied;
        long end = Math.min(size(), Math.ceilDiv(offset + length, unit) * unit);
        return offset + length > copiedBytes.getAsLong()
                && (clusters == null
                        || !clusters.noneSet(
                                offset / unit * unit / dirty.unit(), Math.ceilDiv(end, (long) dirty.unit())));
    }
}
