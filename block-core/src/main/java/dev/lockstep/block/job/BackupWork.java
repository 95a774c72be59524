package dev.lockstep.block.job;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.CopyBuffers;
import dev.lockstep.block.Extent;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.filter.compress.CompressDevice;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.filter.copybeforewrite.OnCbwError;
import dev.lockstep.block.filter.snapshotaccess.SnapshotSource;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Passage;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.io.UncheckedIOException;
import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Copies a disk as it is when the job is made, while a guest goes on writing to it.
///
/// What the guest is about to overwrite is copied before that, into an overlay whose store is the
/// target. The rest is copied by writing into the overlay what it shows already: that never
/// changes, so it does not matter who comes first.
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

    /// What is copied at once: whole clusters of the target, if they are not huge.
    private final int unit;

    /// Whether an image below the target has the rest of a cluster that is copied in part.
    private final boolean filledFromBelow;

    private final JobFilter inserted;
    private final BufferOverlay moment;

    /// Where the job's requests are in flight.
    private final Gate root;

    /// What is to be copied, in steps of [#unit].
    private ClusterBitmap wanted;

    private Ended ended = _ -> {};

    /// Whether the filter is in the write path, which fixes the backup's point in time.
    private volatile boolean begun;

    /// Hears how a backup ended.
    @FunctionalInterface
    public interface Ended {
        /// Called once.
        ///
        /// @param whole whether everything was copied
        void tell(boolean whole);
    }

    /// Does nothing before [#begin].
    ///
    /// @param compress whether the target keeps the data compressed
    /// @param discardSource whether what is on the target is discarded on the source, if that can
    ///     be changed
    /// @param leastUnit as for [CopyBeforeWrite#clusterBytes(long)]
    /// @throws BlockException if the nodes differ in length, or one is not free for this
    public BackupWork(
            LiveOptions options, Node source, Node target, boolean compress, boolean discardSource, long leastUnit)
            throws BlockException {
        this.options = options;
        int least = CopyBeforeWrite.clusterBytes(leastUnit);
        writing = options.graph().connect(target, options.user(), Access.shared(false));
        filledFromBelow = target.children().containsKey("backing");
        unit = Math.clamp(JobFilter.unit(writing), least, CopyBuffers.BYTES);
        boolean discards = discardSource && !source.device().capabilities().readOnly();
        BufferOverlay[] made = new BufferOverlay[1];
        CopyBeforeWrite[] filter = new CopyBeforeWrite[1];
        try {
            if (source.device().size() != target.device().size()) {
                throw new BlockException(Kind.INVALID, "Source and target image have different sizes");
            }
            BlockDevice store = compress ? new CompressDevice(writing) : writing;
            inserted = JobFilter.make(
                    options.graph(),
                    source,
                    options.filterName(),
                    "copy-before-write",
                    Map.of("target", writing),
                    edge -> {
                        BufferOverlay before = overlay(edge, store);
                        if (discards) {
                            before.tell((offset, length) -> discard(edge, offset, length));
                        }
                        made[0] = before;
                        filter[0] = new CopyBeforeWrite(edge, before, OnCbwError.BREAK_SNAPSHOT, Duration.ZERO);
                        return filter[0];
                    });
        } catch (BlockException e) {
            options.graph().disconnect(writing);
            throw e;
        }
        moment = Objects.requireNonNull(made[0]);
        root = inserted.connect(inserted.node(), options, Access.shared(true));
        wanted = new ClusterBitmap(Math.ceilDiv(moment.size(), (long) unit));
        if (options.layers() > 0) {
            long _ = wanted.set(0, wanted.size());
            filter[0].keepAll();
        }
        filter[0].copies(() -> bytes(left()));
    }

    /// The nodes that must come to rest for [#begin].
    public List<Node> touched() {
        return List.of(inserted.below(), inserted.node());
    }

    /// Copies only what is marked, in whole clusters of the target: there may be nothing below it
    /// yet that could fill up the rest of one.
    ///
    /// @param granularity how many bytes a bit stands for
    /// @throws BlockException if the guest's writes would leave parts of the target's clusters
    ///     without what belongs there
    public void copyOnly(ClusterBitmap marked, long granularity) throws BlockException {
        if (writing.compressedUnit() > unit && !filledFromBelow) {
            throw new BlockException(
                    Kind.INVALID,
                    ("%s has clusters of %d bytes, more than %d: put it above the backup before, or take"
                                    + " smaller ones")
                            .formatted(writing.description(), writing.compressedUnit(), unit));
        }
        wanted = new ClusterBitmap(wanted.size());
        wanted.cover(marked, granularity, unit, moment.size());
    }

    /// Has somebody hear how it ends.
    public void tell(Ended told) {
        ended = told;
    }

    /// What is to be copied, and is not on the target yet.
    ///
    /// @param granularity how many bytes a bit is to stand for
    public ClusterBitmap left(long granularity) {
        ClusterBitmap left = new ClusterBitmap(Math.ceilDiv(moment.size(), granularity));
        left.cover(left(), unit, granularity, moment.size());
        return left;
    }

    private ClusterBitmap left() {
        ClusterBitmap left = new ClusterBitmap(wanted.size());
        left.setAll(wanted);
        for (Extent held = moment.nextHeld(0); held != null; held = moment.nextHeld(held.end())) {
            long _ = left.clear(held.offset() / unit, Math.ceilDiv(held.end(), (long) unit));
        }
        return left;
    }

    /// Keeps the disk as it is from now on.
    public void begin(Change change) throws BlockException {
        inserted.insert(change);
        begun = true;
        change.orElse(() -> begun = false);
    }

    /// Ends a backup that was not begun.
    public void discard() throws BlockException {
        inserted.end();
    }

    private BufferOverlay overlay(Gate disk, BlockDevice store) {
        return new BufferOverlay("backup of " + disk.description(), disk, store, unit, ByteBudget.unlimited());
    }

    /// The guest has not written there yet, and cannot meanwhile. A source that keeps its space harms
    /// no backup.
    private static void discard(Gate source, long offset, long length) {
        try {
            source.discard(offset, length);
        } catch (BlockException e) {
            LOG.warn("what was backed up is not discarded: {}", e.getMessage());
        }
    }

    @Override
    public void stopWaiting() {
        options.stopWaiting(options.graph().target(writing), inserted.below());
    }

    @Override
    public void run(LiveJob job) throws BlockException {
        if (!begun) {
            throw new BlockException(
                    Kind.INVALID,
                    ("cannot run backup '%s': it has no point in time. Call BackupWork.begin in a"
                                    + " committed Change before starting the job")
                            .formatted(options.job()));
        }
        long size = moment.size();
        if (options.layers() == 0) {
            job.shows(moment::heldBytes, () -> size);
            while (!job.endsWithin(1000)) {
                requireWhole();
            }
            return;
        }
        job.shows(() -> bytes(wanted) - bytes(left()), () -> bytes(wanted));
        CopyOptions copying = options.copying(COPY.withAlignment(unit));
        Gate shown = new Gate(new Moment(moment, root));
        CopyControl control = job.control(new WriteBehind(options.graph(), writing));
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
        requireWhole();
        try {
            writing.flush();
        } catch (BlockException e) {
            // Nobody knows what of it has reached the target.
            moment.drop(0, size);
            throw e;
        }
        job.tellsOfRest();
    }

    private long bytes(ClusterBitmap clusters) {
        return Math.min(moment.size(), clusters.count() * unit);
    }

    /// Copies nothing that only images below the source's own have.
    private void leaveOutBelow(CopyControl control) throws BlockException {
        long size = moment.size();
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
            return moment.extents(offset, length);
        }
    }

    /// The disk as it was, for the job alone.
    private static final class Moment extends FilterDevice {
        private static final long EXTENTS_BYTES = 32 << 20;

        private final Gate root;

        Moment(BufferOverlay moment, Gate root) {
            super(moment);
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

    /// A guest's write goes on although its old bytes could not be copied; then there is no backup.
    private void requireWhole() throws BlockException {
        if (inserted.node().device() instanceof SnapshotSource kept) {
            Gate _ = kept.snapshot();
        }
    }

    /// What the overlay has itself is on the target.
    private Selection.Part part(Extent extent) {
        Selection.Part part = Selection.marked(extent, wanted, unit);
        return new Selection.Part(part.length(), extent.depth() != 1 && part.taken());
    }

    @Override
    public void commit() throws BlockException {
        inserted.remove(options.patience());
        ended.tell(true);
    }

    /// What was written to the target and not flushed may be lost there, so that it counts as not
    /// copied unless a flush succeeds.
    @Override
    public void abort() {
        try {
            writing.flush();
        } catch (BlockException _) {
            moment.drop(0, moment.size());
        }
        try {
            inserted.remove(options.patience());
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        } finally {
            ended.tell(false);
        }
    }
}
