package dev.lockstep.block.replication;

import dev.lockstep.block.Attempts;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.file.Flusher;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.job.LiveListener;
import dev.lockstep.block.replication.SecondaryDisk.Route;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Stores and recovers the stage of one secondary, admits the primary's writes, and runs the commit. Thread-safe.
/// The package description gives the order of the durable steps.
final class Secondary implements Role, LiveListener {
    private static final Logger LOG = LoggerFactory.getLogger(Replication.class);

    private final Graph graph;
    private final Node node;
    private final ReplicationDevice device;
    private final Consumer<String> onFailure;
    private final AtomicInteger writesInFlight = new AtomicInteger();
    private final AtomicLong serial = new AtomicLong();
    private final SpaceReserve reserve = new SpaceReserve();

    /// Whether a failure must be stored as soon as no write is in flight.
    private final AtomicBoolean failurePending = new AtomicBoolean();

    /// Stores the loss of a suspended checkpoint, once for all concurrent writes.
    private final Flusher invalidation = Flusher.retrying(() -> {
        store(Stage.NO_CHECKPOINT);
        return null;
    });

    private volatile long session = newSession();
    private volatile boolean isClosed;

    /// Whether the stored stage may rely on the checkpoint, which an unpreserved write would destroy.
    private volatile boolean mayBeSealed = true;

    /// The node names of the active and the hidden disk.
    private volatile List<String> buffers = List.of();

    private volatile @Nullable Node guard;
    private volatile @Nullable LiveJob commit;

    /// Keeps the active disk open if it was already committed when the node opened, for another start.
    private volatile @Nullable Gate spare;

    /// @param onFailure receives the cause when a write or flush of the primary has failed
    Secondary(Graph graph, Node node, ReplicationDevice device, Consumer<String> onFailure) {
        this.graph = graph;
        this.node = node;
        this.device = device;
        this.onFailure = onFailure;
    }

    private static long newSession() {
        return UUID.randomUUID().getLeastSignificantBits();
    }

    SecondaryDisk images() throws BlockException {
        Gate edge = spare;
        return new SecondaryDisk(graph, Objects.requireNonNull(graph.target(edge == null ? file() : edge)));
    }

    private Gate file() {
        return Objects.requireNonNull(node.children().get("file"));
    }

    /// Whether a node that has failed over may start again: its commit was complete, and no guest has continued on it.
    boolean canDemote() {
        return spare != null && !device.wasWritten();
    }

    /// Moves the guest to the target disk without a job, if the images have nothing to commit.
    private boolean skipCommit(SecondaryDisk images) {
        try {
            images.check();
            if (!images.isEmpty()) {
                return false;
            }
            Gate edge = graph.connect(images.activeNode(), "node '%s'".formatted(node), Access.shared(true));
            spare = edge;
            try (Change change = graph.change(Replication.DRAIN_TIMEOUT, images.disk())) {
                // After a crash of the process, the images may be empty only in the page cache.
                images.empty();
                change.replace(images.activeNode(), images.disk(), List.of(edge));
                change.commit();
            }
            return true;
        } catch (BlockException e) {
            LOG.debug("node '{}' repeats its commit: {}", node, e.getMessage());
            return false;
        }
    }

    private void releaseSpare() {
        Gate edge = spare;
        spare = null;
        if (edge != null) {
            graph.disconnect(edge);
        }
    }

    /// Enters the stored stage, and continues an unfinished commit. The node is in [Stage#NEW].
    void recover() throws BlockException {
        SecondaryDisk images = images();
        Stage stored = storedStage(images);
        if (stored != Stage.NEW && stored != Stage.NO_CHECKPOINT) {
            try (Change change = graph.change(Replication.DRAIN_TIMEOUT, images.disk())) {
                route(change, stored == Stage.SUSPENDED ? Route.WATCHED : Route.FENCED);
                change.commit();
            } finally {
                images.closeUnusedFilters(guard);
            }
        }
        String other = StageRecord.isOutdated(images) ? "another program has opened its disks for writing" : null;
        switch (stored) {
            case COMMITTING -> {
                if (skipCommit(images)) {
                    device.enter(Stage.COMMITTED, null);
                } else {
                    commit();
                }
            }
            case NO_CHECKPOINT -> loseCheckpoint(other != null ? other : "the secondary was not shut down cleanly");
            case FAILED -> device.enter(stored, failureText("replication failed before the restart"));
            case SUSPENDED ->
                device.enter(
                        stored,
                        "the secondary was restarted. Resynchronise it and start replication, or fail over to its last"
                                + " checkpoint unless another program has written to the target disk");
            case UNKNOWN ->
                device.enter(
                        stored,
                        "its active and hidden disks may have the only copy of some writes, but "
                                + (other != null
                                        ? other + ", so they may not be a checkpoint. Check the guest's data"
                                        : "their stage records are missing, damaged or belong to other disks. Check the file names")
                                + "; then fail over with force=on to commit the writes, or start with force=on to discard them");
            default -> {}
        }
    }

    /// Whether the images have nothing to recover.
    boolean isUnused() throws BlockException {
        return storedStage(images()) == Stage.NEW;
    }

    private Stage storedStage(SecondaryDisk images) throws BlockException {
        StageRecord active = StageRecord.read(images.active());
        StageRecord hidden = StageRecord.read(images.hidden());
        if (active != null && active.isActive() && active.stage() != Stage.STOPPED) {
            // A finished commit relies on nothing in the images.
            if (StageRecord.isOutdated(images) && !(active.stage() == Stage.COMMITTING && images.isEmpty())) {
                return images.isEmpty() ? Stage.NO_CHECKPOINT : Stage.UNKNOWN;
            }
            boolean paired = hidden != null && !hidden.isActive() && hidden.session() == active.session();
            // The active disk's record is written first, so it cannot be behind the hidden disk's.
            boolean stale = hidden != null && paired && hidden.serial() > active.serial();
            if (!stale && paired && (active.target() == images.targetHash() || images.isEmpty())) {
                session = active.session();
                serial.set(active.serial());
                return active.stage();
            }
            if (active.stage() == Stage.NO_CHECKPOINT && (hidden == null || hidden.stage() != Stage.COMMITTING)) {
                return Stage.NO_CHECKPOINT;
            }
            return Stage.UNKNOWN;
        }
        boolean hiddenIsNeeded =
                hidden == null ? !StageRecord.fitsIn(images.hidden()) : hidden.stage() == Stage.COMMITTING;
        return StageRecord.hasWrites(images.active()) || (hiddenIsNeeded && StageRecord.hasWrites(images.hidden()))
                ? Stage.UNKNOWN
                : Stage.NEW;
    }

    /// Stores the stage in which the node opens after a restart.
    void store(Stage stage) throws BlockException {
        SecondaryDisk images = images();
        mayBeSealed = true;
        long number = serial.incrementAndGet();
        new StageRecord(stage, true, true, number, session, images.targetHash()).write(images.active());
        new StageRecord(stage, false, false, number, session, images.targetHash()).write(images.hidden());
        mayBeSealed = stage != Stage.NO_CHECKPOINT;
    }

    /// Gives the images a new identity, and records that they are about to be emptied.
    void beginSession() throws BlockException {
        if (!StageRecord.fitsIn(images().active()) || !StageRecord.fitsIn(images().hidden())) {
            LOG.warn(
                    "node '{}': only qcow2 images store the stage, so after a restart a failover must be repeated"
                            + " with force=on",
                    node);
        }
        session = newSession();
        store(Stage.NO_CHECKPOINT);
    }

    /// Changes the way in which the primary reaches the target disk.
    void route(Change change, Route route) throws BlockException {
        if (images().disk().equals(graph.target(file()))) {
            change.move(file(), images().activeNode());
        }
        Node before = guard;
        change.orElse(() -> guard = before);
        SecondaryDisk images = images();
        buffers = List.of(images.activeNode().name(), images.hiddenNode().name());
        guard = images.route(change, route, this);
    }

    /// Whether a node is the active or hidden disk, and a failover or its commit still has to find it in its place.
    boolean needsBuffer(Node image) {
        Stage stage = device.stage();
        return (stage.isStarted() || stage == Stage.SUSPENDED || stage == Stage.COMMITTING)
                && buffers.contains(image.name());
    }

    void closeUnusedFilters() throws BlockException {
        images().closeUnusedFilters(guard);
    }

    boolean isRunning() {
        return device.stage() == Stage.RUNNING && !isClosed;
    }

    /// Admits a write of the primary. [#endWrite] must follow, even after an exception.
    void beginWrite() throws BlockException {
        writesInFlight.incrementAndGet();
        Stage stage = device.stage();
        if (stage.isPromoted()) {
            throw new BlockException(
                    Kind.READ_ONLY,
                    "node '%s' has failed over, so its target disk rejects the old primary's writes".formatted(node));
        }
        if (isClosed || (stage != Stage.RUNNING && stage != Stage.SUSPENDED && stage != Stage.NO_CHECKPOINT)) {
            throw new BlockException(
                    Kind.IO,
                    "node '%s' rejects the primary's writes: %s"
                            .formatted(
                                    node,
                                    isClosed ? "it is closed" : device.state().error()));
        }
        if (stage != Stage.RUNNING && mayBeSealed) {
            invalidation.flush();
        }
        if (stage == Stage.SUSPENDED) {
            loseCheckpoint("the target disk was written while replication was not running");
        }
    }

    void endWrite() {
        if (writesInFlight.decrementAndGet() == 0 && failurePending.getAndSet(false)) {
            try {
                seal(Stage.FAILED);
            } catch (BlockException e) {
                LOG.warn("{}", e.getMessage());
            }
        }
    }

    void reportFailure(BlockException cause) {
        if (isRunning()) {
            onFailure.accept("the target disk of node '%s' has missed a write: %s".formatted(node, cause.getMessage()));
        }
    }

    /// Rejects the primary's writes and all checkpoints from now on, and makes the last checkpoint durable.
    void fail(String cause) {
        writesInFlight.incrementAndGet();
        if (device.stage() == Stage.RUNNING) {
            device.move(Stage.RUNNING, Stage.FAILED, failureText(cause));
            failurePending.set(true);
        }
        endWrite();
    }

    private static String failureText(String cause) {
        return cause + ". The last complete checkpoint is kept: fail over to it, or discard it by stopping"
                + " or starting replication with force=on, and resynchronise";
    }

    void loseCheckpoint(String cause) {
        device.enter(
                Stage.NO_CHECKPOINT,
                "there is no checkpoint, because " + cause + ". Resynchronise the target disk and start replication."
                        + " If the primary is lost, start replication and fail over, to boot from the target disk");
    }

    /// Holds the space that [#flushCheckpoint] needs, as long as the node runs.
    void updateReserve() throws BlockException {
        if (isRunning()) {
            reserve.acquire(images().hiddenNode());
        } else {
            reserve.release();
        }
    }

    /// Makes the checkpoint durable. The primary's writes have ended.
    void flushCheckpoint() throws BlockException {
        reserve.release();
        images().hidden().flush();
    }

    /// Makes the checkpoint durable, and then stores a stage that relies on it.
    private void seal(Stage stage) throws BlockException {
        try {
            flushCheckpoint();
            store(stage);
        } catch (BlockException e) {
            throw new BlockException(
                    e.kind(),
                    "node '%s': cannot store the checkpoint, so a restart may lose it: %s"
                            .formatted(node, e.getMessage()),
                    e);
        }
    }

    /// Starts the commit in the background. The failover is stored, and the primary is fenced.
    void commit() {
        releaseSpare();
        commit = null;
        device.enter(Stage.COMMITTING, null);
        try {
            LiveJob job = new LiveJob("failover of " + node, "commit", JobTerms.ALONE, images().commit(), this);
            commit = job;
            job.start();
        } catch (BlockException e) {
            failCommit(e);
        }
    }

    private void failCommit(BlockException cause) {
        device.enter(
                Stage.COMMIT_FAILED,
                ("the commit has failed, so the guest continues on its active and hidden disks: %s. Remove the cause,"
                                + " and repeat the failover")
                        .formatted(cause.getMessage()));
    }

    @Nullable
    LiveJob commitJob() {
        return commit;
    }

    void cancelCommit() {
        LiveJob job = commit;
        if (job != null) {
            try {
                job.cancel(true);
            } catch (BlockException _) {
                // It has ended, or is about to.
            }
            job.awaitEnd(Replication.DRAIN_TIMEOUT);
        }
    }

    @Override
    public void changed(LiveJob job, LiveJob.Status status) {}

    @Override
    public void ready(LiveJob job) {
        try {
            job.complete();
        } catch (BlockException e) {
            LOG.debug("{}", e.getMessage());
        }
    }

    @Override
    public void pending(LiveJob job) {}

    @Override
    public void ended(LiveJob job) {
        BlockException failure = job.error();
        if (failure != null) {
            failCommit(failure);
        } else if (!job.isCancelled()) {
            device.enter(Stage.COMMITTED, null);
        }
    }

    @Override
    public void close() throws BlockException {
        Attempts<BlockException> attempts = new Attempts<>(BlockException.class);
        isClosed = true;
        cancelCommit();
        Stage stage = device.stage();
        if (stage.isStarted() && writesInFlight.get() == 0) {
            attempts.make(() -> seal(stage == Stage.RUNNING ? Stage.SUSPENDED : stage));
        }
        reserve.release();
        releaseSpare();
        Node last = guard;
        if (last != null && graph.nodes().contains(last)) {
            // The filter closes with this edge, or with the last export that uses it.
            var edge = graph.connect(last, true);
            graph.leaveToUsers(last);
            graph.disconnect(edge);
        }
        attempts.finish();
    }
}
