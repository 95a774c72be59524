package dev.lockstep.block.job;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Extent;
import dev.lockstep.block.bitmap.ClusterBitmap;
import dev.lockstep.block.copy.CopyControl;
import dev.lockstep.block.copy.CopyControl.Side;
import dev.lockstep.block.copy.CopyOptions;
import dev.lockstep.block.copy.DeviceCopy;
import dev.lockstep.block.copy.Selection;
import dev.lockstep.block.copy.Sink;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.ClientWrites;
import dev.lockstep.block.graph.CopiedData;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.StalledEdges;
import dev.lockstep.block.overlay.TargetImage;
import java.io.UncheckedIOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The driver of a mirror job, which copies a disk that is in use to a target and then switches its users to the
/// target.
///
/// The first pass copies the whole disk. Each later pass copies what was written during the previous one. The job
/// is ready when nothing is left, or little if the guest keeps writing. On completion the guest is suspended while the
/// rest is copied. Data that the target may have lost is copied again.
public final class MirrorWork implements LiveWork {
    private static final Logger LOG = LoggerFactory.getLogger(MirrorWork.class);

    /// The most dirty data to copy while the guest is suspended, which takes a few milliseconds.
    private static final long REMAINDER_BYTES = 4 << 20;

    /// How often the job copies and flushes to catch up with a guest that keeps writing, before it proceeds anyway.
    private static final int ROUNDS_MAX = 4;

    /// The polling interval of a job that has nothing to copy.
    private static final long IDLE_MILLIS = 100;

    private final LiveOptions options;
    private final Node firstSource;
    private final MirrorOptions mirror;
    private final JobFilter inserted;
    private final MirrorFilter filter;
    private final Gate reading;
    private final Gate writing;
    private final CopiedData copied;
    private final TargetImage image;

    /// Registers the job as a writer of the target until it ends; null afterwards.
    private @Nullable Gate claim;

    /// The step that must succeed before the first write to the target; null once it has.
    private volatile @Nullable Precondition precondition;

    private Runnable onSuccess = () -> {};
    private @Nullable LiveJob job;
    private long done;

    /// Why the job's flush of the source has failed; null if it has not.
    private @Nullable BlockException sourceFailure;

    /// A long check, which the job runs first.
    public interface Precondition {
        void check(LiveJob job) throws BlockException;
    }

    /// Inserts the filter and starts tracking writes.
    ///
    /// @throws BlockException if another user of a node conflicts
    public MirrorWork(LiveOptions options, Node source, Node target, MirrorOptions mirror) throws BlockException {
        this(options, source, target, mirror, null);
    }

    /// Creates a mirror that writes nothing to its target until a check has succeeded.
    public MirrorWork(
            LiveOptions options, Node source, Node target, MirrorOptions mirror, @Nullable Precondition precondition)
            throws BlockException {
        this.precondition = precondition;
        this.options = options;
        firstSource = source;
        this.mirror = mirror;
        Graph graph = options.graph();
        StalledEdges.requireNone(graph, target);
        image = TargetImage.of(graph, target);
        if (mirror.shallow()) {
            image.requireWholeClusters(target.device().description());
        }
        Gate claimed = graph.connect(
                target,
                options.user(),
                (graph.isAbove(source, target) ? Access.committing() : Access.shared(false)).forJob());
        claim = claimed;
        MirrorFilter[] made = new MirrorFilter[1];
        List<Gate> edges = new ArrayList<>(List.of(claimed));
        try {
            // The claim leads through any filter that guards the target, and so must the writes. This
            // edge conflicts with no other: exclusive users of the source move to the target beside it.
            writing = graph.connect(
                    Objects.requireNonNull(graph.target(claimed)),
                    options.user(),
                    new Access(false, Sharing.AS_USERS).forJob());
            edges.add(writing);
            copied = new CopiedData(writing);

            inserted = JobFilter.make(
                            graph,
                            source,
                            options.filterName(),
                            "mirror_top",
                            Map.of(),
                            edge -> made[0] = new MirrorFilter(edge, mirror.granularity()))
                    .inserted(options.drainTimeout());
            reading = inserted.connect(source, options, Access.shared(true));
        } catch (BlockException e) {
            edges.forEach(graph::disconnect);
            throw e;
        }
        inserted.edges().add(writing);
        filter = Objects.requireNonNull(made[0]);
        if (mirror.atOnce() && precondition == null) {
            filter.writeTo(writing, unit(), mirror.shallow(), allocatesZeroes());
        }
    }

    /// Sets an action for the job's thread, which runs once the target is complete. Called before the job starts.
    public void setListener(Runnable action) {
        onSuccess = action;
    }

    @Override
    public void run(LiveJob running) throws BlockException {
        job = running;
        filter.onAbort(running::fail);
        long spare = target().device().size() - size();
        // The base of a commit may be longer.
        if (spare < 0 || (spare > 0 && !options.graph().isAbove(source(), target()))) {
            throw new BlockException(Kind.INVALID, "Source and target image have different sizes");
        }
        Precondition first = precondition;
        if (first != null) {
            first.check(running);
            // The job may have been cancelled, and have lost its target, while the check's last read hung.
            running.advance(0, 0);
            precondition = null;
            if (mirror.atOnce()) {
                setWriteBlocking(true);
            }
        }
        WriteBehind behind = new WriteBehind(options.graph(), writing);
        CopyControl control = running.control(bytes -> {
            behind.count(bytes);
            boolean _ = filter.succeeds(_ -> copied.count(bytes), writing);
        });
        do {
            copyAll(control);
        } while (!flush(control));
        filter.forwardFlushes(copied);
        boolean ready = false;
        int rounds = 0;
        while (true) {
            if (!checkTarget(control)) {
                rounds = 0;
            }
            long left = filter.dirty().bytes();
            if (left > 0) {
                copyDirty(reading, control);
            }
            if (!ready
                    && left <= REMAINDER_BYTES
                    && flush(control)
                    && (filter.dirty().bytes() == 0 || ++rounds >= ROUNDS_MAX)) {
                ready = true;
                running.makeReady();
            }
            if (running.endsWithin(left > 0 ? 1 : IDLE_MILLIS) && flush(control)) {
                return;
            }
        }
    }

    private void copyAll(CopyControl control) throws BlockException {
        filter.beginFirstCopy();
        if (options.layers() > 0) {
            boolean some = options.layers() != LiveOptions.ALL || image.hasBacking();
            copy(new Selection(new Gate(filter.read(reading)), this::part), size(), some, control);
        }
        filter.endCopy();
    }

    /// Flushes the target. A failure is handled like a write error.
    ///
    /// @return the result of [#checkTarget]
    private boolean flush(CopyControl control) throws BlockException {
        while (true) {
            try {
                copied.flush();
                break;
            } catch (BlockException e) {
                if (!control.repeats(Side.TARGET, e)) {
                    throw e;
                }
            }
        }
        // A request of the guest may have received the error instead.
        filter.awaitRequests();
        return checkTarget(control);
    }

    /// Applies the error policy to a guest request that has failed on the target, and was marked dirty.
    ///
    /// @return false if the target may have lost writes; those of the guest are then dirty again
    private boolean checkTarget(CopyControl control) throws BlockException {
        BlockException failure = filter.takeFailure();
        if (failure != null && !control.repeats(Side.TARGET, failure)) {
            throw failure;
        }
        if (copied.isIntact()) {
            return true;
        }
        copied.restart();
        filter.resend();
        LOG.warn("{}: the target may have lost writes, so they are copied again", options.user());
        return false;
    }

    private Node source() {
        return current(firstSource);
    }

    /// Returns a node below the filter, or the node that a reopen has put in its place.
    private Node current(Node first) {
        Node named = options.graph().node(first.name());
        return named != null && options.graph().isAbove(inserted.node(), named) ? named : first;
    }

    /// The current target node, which may have been reopened.
    private Node target() {
        return Objects.requireNonNull(options.graph().target(writing));
    }

    private int unit() {
        return Math.max(JobFilter.unit(writing), mirror.shallow() ? image.clusterBytes() : 1);
    }

    private boolean allocatesZeroes() {
        return mirror.shallow() && image.skipsRemoteHoles();
    }

    private long size() {
        return firstSource.device().size();
    }

    private void copyDirty(Gate from, CopyControl control) throws BlockException {
        ClusterBitmap clusters = filter.beginCopy();
        int unit = filter.dirty().unit();
        Selection dirty = new Selection(
                new Gate(filter.read(from)), extent -> Selection.marked(extent, clusters, unit), clusters, unit);
        copy(dirty, clusters.count() * unit, true, control);
        filter.endCopy();
    }

    private Selection.Part part(Extent extent) {
        return new Selection.Part(extent.length(), options.copies(extent, 0));
    }

    /// Runs one pass.
    ///
    /// @param bytes an upper bound on the selected bytes
    /// @param some whether any range is not selected, or the target has a backing image that zeroes must hide
    private void copy(Selection from, long bytes, boolean some, CopyControl control) throws BlockException {
        // A block device reports no holes, so a thin copy must find the zeroes in its data.
        CopyOptions base = target().isFilledThinly() ? LiveOptions.ZERO_DETECTION : LiveOptions.NO_ZERO_DETECTION;
        CopyOptions copying = options.copying(base.with(false, some))
                .withAllocation(!mirror.unmap() || allocatesZeroes())
                .withAlignment(unit());
        Sink sink = Sink.of(writing, copying);
        DeviceCopy copy = new DeviceCopy(
                new Gate(from), mirror.shallow() ? new OwnZeroes(sink, writing) : sink, size(), copying, control);
        filter.track(copy);
        LiveJob running = Objects.requireNonNull(job);
        long before = done;
        running.setProgress(
                () -> before + copy.doneBytes() - copy.leftOutBytes(),
                () -> before + Math.min(bytes, size() - copy.leftOutBytes()) + filter.laterBytes());
        copy.run();
        done += size() - copy.leftOutBytes();
        long now = done;
        running.setProgress(() -> now, () -> now + filter.laterBytes());
    }

    @Override
    public boolean isSynced() {
        return copied.isIntact() && filter.isSynced();
    }

    @Override
    public void setWriteBlocking(boolean wanted) throws BlockException {
        if (wanted == filter.writesThrough()) {
            return;
        }
        if (precondition != null) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s is checking that its target is blank: change its mode when it copies"
                            .formatted(options.user()));
        }
        if (!wanted) {
            throw new BlockException(
                    Kind.INVALID,
                    "%s cannot go back to 'background': cancel it and start another".formatted(options.user()));
        }
        try (Change _ = options.graph().change(options.drainTimeout(), inserted.node())) {
            filter.writeTo(writing, unit(), mirror.shallow(), allocatesZeroes());
        }
    }

    @Override
    public void stopWaiting() {
        filter.abort(new BlockException(Kind.GONE, options.user() + " was cancelled"));
        options.stopWaiting(writing, inserted.below());
    }

    /// A commit keeps its base until the request returns, so that no later job's write can be overwritten.
    @Override
    public boolean abandon(BlockException cause) {
        filter.abort(cause);
        Node target = options.graph().target(writing);
        if (target == null || options.graph().isAbove(inserted.below(), target)) {
            return false;
        }
        inserted.abandon(writing, cause);
        options.abortConnections(writing, cause);
        return true;
    }

    @Override
    public void catchUp(CopyControl control) throws BlockException {
        flushSource();
        int rounds = 0;
        do {
            while (filter.dirty().bytes() > REMAINDER_BYTES) {
                copyDirty(reading, control);
            }
            // Flush now, so that the guest need not wait for it during the switch.
            copied.makeDurable();
        } while (filter.dirty().bytes() > REMAINDER_BYTES && ++rounds < ROUNDS_MAX);
    }

    /// Finds out whether the source has lost writes that the guest has not flushed. The copy may then have read older
    /// data, and the guest's next flush would reach only the target. The job continues, since it may be a rescue.
    private void flushSource() {
        boolean leaves =
                mirror.replaced() == null && !Objects.requireNonNull(job).keepsGraph();
        if (leaves && filter.hasUnflushedWrites() && source().writes().highest() > 0) {
            try {
                reading.flush();
            } catch (BlockException e) {
                LOG.warn(
                        "{}: the guest's next flush fails, as its writes may be lost: {}",
                        options.user(),
                        e.getMessage());
                sourceFailure = e;
            }
        }
    }

    /// Copies and flushes the rest while the guest is suspended. The requests use the job's edge, which the change
    /// has quiesced, so that one that is abandoned keeps other jobs from the target.
    private void copyRest(Gate from, CopyControl control) throws BlockException {
        writing.open();
        try {
            filter.callTarget(Objects.requireNonNull(job)::doneBytes, () -> {
                copyDirty(from, control);
                copied.makeDurable();
            });
        } catch (BlockException e) {
            StalledEdges.reject(from, e);
            StalledEdges.reject(writing, e);
            throw e;
        } finally {
            writing.shut();
        }
    }

    @Override
    public void commit() throws BlockException {
        LiveJob running = Objects.requireNonNull(job);
        CopyControl control = running.allowCancel();
        // The change quiesces the target's edge, so a guest write that waits for it would never end.
        stopWriting();
        boolean pivots = !running.keepsGraph();
        Node firstReplaced = mirror.replaced();
        Node replaced = firstReplaced == null ? null : current(firstReplaced);
        try (Change change = change(replaced == null ? source() : replaced, control)) {
            Node source = source();
            Node target = target();
            copyRest(change.gate(source), control);
            running.beginCommit();
            if (pivots && target.device().size() > size()) {
                // The users must get the target's size, and the filter cannot be resized.
                change.replace(inserted.node(), source);
                change.gate(source).resize(target.device().size());
                change.remeasure();
            }
            Node complete = pivots
                    ? ScopedValue.where(ClientWrites.REOPEN_TIMEOUT, LiveOptions.GUEST_TIMEOUT)
                            .call(() -> mirror.completion().of(change, target))
                    : target;
            // A commit's filter is taken out first. Otherwise it would reject new writers of the base until it closes.
            boolean direct = pivots && replaced == null && !options.graph().isAbove(source, complete);
            change.replace(inserted.node(), direct ? complete : source);
            if (pivots && replaced == null) {
                // Users that connected to the source after the job began.
                change.replace(source, complete, inserted.own());
            } else if (pivots && replaced != null) {
                change.replace(replaced, complete);
            }
            change.commitSwitch();
            if (pivots) {
                (replaced == null ? source : replaced).markSuperseded();
            }
            if (sourceFailure != null) {
                complete.writes().failNextFlush(sourceFailure);
            }
        }
        onSuccess.run();
        try {
            inserted.end();
        } catch (BlockException e) {
            // The guest has left that disk, perhaps because it is failing.
            LOG.warn("node '{}' was mirrored, but closing it failed", firstSource.name(), e);
        }
    }

    private void stopWriting() {
        filter.stopWriting();
        if (claim != null) {
            options.graph().disconnect(claim);
            claim = null;
        }
    }

    /// Suspends the guest for the switch. Retries if requests do not drain in time or the target is reopened
    /// meanwhile.
    private Change change(Node other, CopyControl control) throws BlockException {
        while (true) {
            Node target = target();
            try {
                return options.graph().change(options.drainTimeout(), inserted.node(), target, other);
            } catch (BlockException e) {
                if (e.kind() == Kind.TIMEOUT) {
                    LOG.warn(
                            "node '{}': the mirror is waiting for requests in flight before it can switch",
                            firstSource.name());
                    control.await(0);
                    catchUp(control);
                } else if (target.equals(target())) {
                    throw e;
                }
            }
        }
    }

    @Override
    public void abort() {
        stopWriting();
        try {
            inserted.remove(options.drainTimeout());
        } catch (BlockException e) {
            throw new UncheckedIOException(e);
        }
    }
}
