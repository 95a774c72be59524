package dev.lockstep.block.job;

import dev.lockstep.block.Abandonment;
import dev.lockstep.block.BackgroundCall;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.checksum.BadBlock;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.SalvagingReader;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.filter.copybeforewrite.FleecingStore;
import dev.lockstep.block.filter.copybeforewrite.OnCbwError;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.FleecingImage;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Passage;
import dev.lockstep.block.graph.StalledEdges;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import dev.lockstep.block.overlay.TargetImage;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The driver of a backup job, which copies a disk as it was at [#begin] while the guest keeps writing.
///
/// A copy-before-write filter saves old data into an overlay whose store is the target. The background copy writes
/// into that overlay the data that it already shows. That data never changes, so the order of the two copies does
/// not matter.
public final class BackupWork implements LiveWork {
    private static final Logger LOG = LoggerFactory.getLogger(BackupWork.class);

    private static final int CLUSTER_BYTES = 64 << 10;

    /// The longest range whose extents are requested at once. Guest writes there wait meanwhile.
    private static final long SCAN_BYTES = 16L << 30;

    private static final CopyOptions COPY = new CopyOptions(
            CopyOptions.REQUEST_BYTES_DEFAULT,
            CopyOptions.WORKERS_DEFAULT,
            CLUSTER_BYTES,
            CLUSTER_BYTES,
            true,
            false,
            false,
            true,
            false);

    private final LiveOptions options;
    private final Gate writing;
    private final CopiedData copied;

    /// The unit of copying in bytes: the target's cluster size, within limits.
    private final int unit;

    private final BackupTarget store;

    private final FleecingImage fleecing;
    private final JobFilter inserted;
    private final CopyBeforeWrite filter;
    private final BufferOverlay snapshot;
    private final Abandonment lastFlush = new Abandonment();
    private @Nullable SalvagingReader salvage;
    private volatile @Nullable LiveJob job;

    /// Why the guest has stopped waiting for the target, or null.
    private volatile @Nullable BlockException stall;

    /// The edge on which the job's requests count as in flight.
    private final Gate root;

    /// The ranges to copy; one bit per [#unit].
    private ClusterBitmap wanted;

    private Ended ended = _ -> {};

    /// Whether the filter is in the write path, which fixes the backup's point in time.
    private volatile boolean begun;

    /// The ranges that an aborted backup has not made durable; null before it aborts.
    private volatile @Nullable ClusterBitmap uncopied;

    /// Receives the outcome of a backup.
    @FunctionalInterface
    public interface Ended {
        /// Called once.
        ///
        /// @param whole whether everything was copied
        void tell(boolean whole);
    }

    /// How a backup copies.
    ///
    /// @param compress whether to write compressed clusters
    /// @param discardSource whether to discard copied ranges on the source, if it is writable
    /// @param leastUnit as for [CopyBeforeWrite#clusterBytes(long)]
    /// @param writeTimeout how long a write waits for the target before the backup fails; zero for no limit
    /// @param zeroLost whether a block that no replica can read is copied as zeroes, and listed in [LiveJob#lost]
    public record Settings(
            boolean compress, boolean discardSource, long leastUnit, Duration writeTimeout, boolean zeroLost) {}

    /// Prepares a backup. The caller must commit [#begin] before it starts the job, or the job fails.
    ///
    /// @throws BlockException if the sizes differ or another user of a node conflicts
    public BackupWork(LiveOptions options, Node source, Node target, Settings settings) throws BlockException {
        this.options = options;
        StalledEdges.requireNone(options.graph(), target);
        int least = CopyBeforeWrite.clusterBytes(settings.leastUnit());
        writing = options.graph()
                .connect(target, options.user(), Access.shared(false).forJob());
        copied = new CopiedData(writing);
        fleecing = new FleecingImage(options.graph(), source, target, writing);
        TargetImage image = TargetImage.of(options.graph(), target);
        unit = Math.max(
                Math.clamp(JobFilter.unit(writing), least, CopyBuffers.BYTES),
                Math.min(image.clusterBytes(), BufferOverlay.CLUSTER_BYTES_MAX));
        boolean discards =
                settings.discardSource() && !source.device().capabilities().readOnly();
        BufferOverlay[] made = new BufferOverlay[1];
        CopyBeforeWrite[] saving = new CopyBeforeWrite[1];
        Duration timeout = settings.writeTimeout().isZero() ? BackgroundCall.UNLIMITED : settings.writeTimeout();
        try {
            if (source.device().size() != target.device().size()) {
                throw new BlockException(Kind.INVALID, "Source and target image have different sizes");
            }
            store = new BackupTarget(writing, image, settings.compress(), options.layers() == 0);
            if (options.layers() > 0 && options.layers() < LiveOptions.ALLOCATED) {
                store.expectSelection();
            }
            inserted = JobFilter.make(
                    options.graph(),
                    source,
                    options.filterName(),
                    "copy-before-write",
                    Map.of("target", writing),
                    edge -> {
                        salvage = settings.zeroLost() ? new SalvagingReader(edge, BadBlock::isCauseOf) : null;
                        BufferOverlay before = overlay(salvage == null ? edge : new Gate(salvage));
                        if (discards) {
                            before.setListener((offset, length) -> discard(edge, offset, length));
                        }
                        made[0] = before;
                        saving[0] = new CopyBeforeWrite(edge, before, OnCbwError.BREAK_SNAPSHOT, timeout);
                        return saving[0];
                    });
        } catch (BlockException e) {
            options.graph().disconnect(writing);
            throw e;
        }
        snapshot = Objects.requireNonNull(made[0]);
        filter = Objects.requireNonNull(saving[0]);
        filter.onStall(this::stalled);
        filter.beforeLoss(fleecing::invalidate);
        root = inserted.connect(inserted.node(), options, Access.shared(true));
        wanted = new ClusterBitmap(Math.ceilDiv(snapshot.size(), (long) unit));
        if (options.layers() > 0) {
            long _ = wanted.set(0, wanted.size());
            filter.keepAll();
        }
        filter.copies(() -> bytes(left()));
    }

    /// The nodes that the change for [#begin] must include.
    public List<Node> touched() {
        return List.of(inserted.below(), inserted.node());
    }

    /// Limits the backup to the marked ranges, rounded to whole clusters of the target, which may not have a
    /// backing image yet.
    ///
    /// @param granularity bytes per bit
    /// @throws BlockException if the target's clusters are too large to be copied whole
    public void copyOnly(ClusterBitmap marked, long granularity) throws BlockException {
        store.expectSelection();
        wanted = new ClusterBitmap(wanted.size());
        wanted.cover(marked, granularity, unit, snapshot.size());
        filter.keepOnly(wanted, unit);
    }

    /// Sets the listener for the outcome.
    public void setListener(Ended callback) {
        ended = callback;
    }

    /// The ranges that remain to be copied.
    ///
    /// @param granularity bytes per bit of the result
    public ClusterBitmap left(long granularity) {
        ClusterBitmap left = new ClusterBitmap(Math.ceilDiv(snapshot.size(), granularity));
        left.cover(left(), unit, granularity, snapshot.size());
        return left;
    }

    List<Extent> lost() {
        return salvage == null ? List.of() : salvage.lost();
    }

    private ClusterBitmap left() {
        ClusterBitmap left = new ClusterBitmap(wanted.size());
        ClusterBitmap known = uncopied;
        left.setAll(known == null ? wanted : known);
        if (known != null) {
            return left;
        }
        for (Extent held = snapshot.nextHeld(0); held != null; held = snapshot.nextHeld(held.end())) {
            long _ = left.clear(held.offset() / unit, Math.ceilDiv(held.end(), (long) unit));
        }
        return left;
    }

    /// Inserts the filter, which fixes the backup's point in time.
    public void begin(Change change) throws BlockException {
        inserted.insert(change);
        fleecing.revalidate();
        begun = true;
        change.orElse(() -> begun = false);
    }

    /// Releases a backup that was not begun.
    public void discard() throws BlockException {
        inserted.end();
    }

    private BufferOverlay overlay(Gate disk) {
        String name = "backup of " + disk.description();
        return new BufferOverlay(name, disk, FleecingStore.of(store, fleecing), unit, ByteBudget.unlimited());
    }

    /// Runs before the guest can write to the range. A failure does not affect the backup.
    private void discard(Gate source, long offset, long length) {
        try {
            // The guest does not wait for a broken snapshot, so the range may hold new data.
            if (!filter.isBroken()) {
                source.discard(offset, length);
            }
        } catch (BlockException e) {
            LOG.warn("cannot discard a range that was backed up: {}", e.getMessage());
        }
    }

    private void stalled(BlockException cause) {
        BlockException failure = cause.kind() != Kind.TIMEOUT
                ? cause
                : new BlockException(
                        Kind.INVALID,
                        "a write to the disk stopped waiting for the backup's target (%s): check the target's storage"
                                .formatted(cause.getMessage()));
        stall = failure;
        LiveJob running = job;
        if (running != null) {
            running.fail(failure);
        }
    }

    @Override
    public void stopWaiting() {
        filter.abort(new BlockException(Kind.GONE, options.user() + " was cancelled"));
        options.stopWaiting(writing, inserted.below());
    }

    @Override
    public boolean abandon(BlockException cause) {
        filter.abort(cause);
        lastFlush.abandon(cause);
        inserted.abandon(writing, cause);
        options.abortConnections(writing, cause);
        return true;
    }

    @Override
    public void run(LiveJob job) throws BlockException {
        this.job = job;
        BlockException early = stall;
        if (early != null) {
            job.fail(early);
        }
        if (!begun) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot run backup '%s': it has no point in time. Call BackupWork.begin in a"
                                    + " committed Change before starting the job")
                            .formatted(options.job()));
        }
        long size = snapshot.size();
        if (options.layers() == 0) {
            job.setProgress(snapshot::heldBytes, () -> size);
            while (!job.endsWithin(1000)) {
                requireIntact();
            }
            return;
        }
        job.setProgress(() -> bytes(wanted) - bytes(left()), () -> bytes(wanted));
        CopyOptions copying = options.copying(COPY).withAlignment(unit);
        Gate shown = new Gate(new SnapshotView(snapshot, root));
        CopyControl control = job.control(new WriteBehind(options.graph(), writing), copied);
        if (options.layers() != LiveOptions.ALL) {
            leaveOutBelow(control);
        }
        new DeviceCopy(
                        new Gate(new Selection(shown, this::part, wanted, unit)),
                        Sink.of(shown, copying),
                        size,
                        copying,
                        control)
                .run();
        requireIntact();
        copied.makeDurable();
        job.emitPauseEvents();
    }

    private long bytes(ClusterBitmap clusters) {
        return Math.min(snapshot.size(), clusters.count() * unit);
    }

    /// Excludes the ranges that only backing images provide (`sync=top`).
    private void leaveOutBelow(CopyControl control) throws BlockException {
        long size = snapshot.size();
        for (long at = 0; at < size; ) {
            control.await(0);
            try {
                for (Extent extent : extents(at, Math.min(size - at, SCAN_BYTES))) {
                    at = extent.end();
                    long from = Math.ceilDiv(extent.offset(), (long) unit);
                    long to = at == size ? wanted.size() : at / unit;
                    if (extent.depth() != 1 && !options.copies(extent, 1) && from < to) {
                        long _ = wanted.clear(from, to);
                    }
                }
            } catch (BlockException e) {
                if (!control.repeats(Side.SOURCE, e)) {
                    throw e;
                }
            }
        }
    }

    private List<Extent> extents(long offset, long length) throws BlockException {
        try (Passage _ = new Passage(root)) {
            return snapshot.extents(offset, length);
        }
    }

    /// The job's view of the disk at the backup's point in time.
    private static final class SnapshotView extends FilterDevice {
        private static final long EXTENTS_BYTES = 32 << 20;

        private final Gate root;

        SnapshotView(BufferOverlay snapshot, Gate root) {
            super(snapshot);
            this.root = root;
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            try (Passage _ = new Passage(root)) {
                super.read(offset, target);
            }
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            try (Passage _ = new Passage(root)) {
                super.write(offset, source, flags);
            }
        }

        @Override
        public void zero(long offset, long length, Set<WriteFlag> flags) throws BlockException {
            try (Passage _ = new Passage(root)) {
                super.zero(offset, length, flags);
            }
        }

        /// Reports little data at a time, so that clusters that guest writes have copied meanwhile are
        /// not copied again. Holes are reported in long ranges.
        @Override
        public List<Extent> extents(long offset, long length) throws BlockException {
            try (Passage _ = new Passage(root)) {
                List<Extent> near = super.extents(offset, Math.min(length, EXTENTS_BYTES));
                if (near.stream().anyMatch(extent -> extent.kind() == Extent.Kind.DATA)) {
                    return near;
                }
                List<Extent> holes = super.extents(offset, Math.min(length, SCAN_BYTES)).stream()
                        .takeWhile(extent -> extent.kind() != Extent.Kind.DATA)
                        .toList();
                return holes.isEmpty() ? near : holes;
            }
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }
    }

    /// Fails if old data could not be saved. The guest's write has proceeded, so the backup is invalid.
    private void requireIntact() throws BlockException {
        Gate _ = filter.snapshot();
        copied.requireIntact();
    }

    /// Selects wanted ranges that the overlay does not hold yet; those that it holds are on the target.
    private Selection.Part part(Extent extent) {
        Selection.Part part = Selection.marked(extent, wanted, unit);
        return new Selection.Part(part.length(), extent.depth() != 1 && part.taken());
    }

    @Override
    public void commit() throws BlockException {
        inserted.remove(options.drainTimeout());
        ended.tell(true);
    }

    /// Copied data counts as copied only if the target can be flushed.
    @Override
    public void abort() {
        // As in QEMU, a client may cancel a job and then read its target. A group is also cancelled by a failure.
        LiveJob ending = job;
        if (ending != null && (!ending.isCancelled() || ending.terms().group() != null || fleecing.isUsed())) {
            fleecing.invalidate();
        }
        try {
            uncopied = left();
            lastFlush.run(BackgroundCall.UNLIMITED, copied::makeDurable);
        } catch (BlockException _) {
            uncopied = wanted;
        }
        try {
            boolean present;
            try {
                present = inserted.bypass(options.drainTimeout());
            } finally {
                ended.tell(false);
            }
            if (present) {
                inserted.end();
            }
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
    }
}
