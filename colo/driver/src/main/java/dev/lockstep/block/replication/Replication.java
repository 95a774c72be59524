package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.IoAction;
import dev.lockstep.block.IoConsumer;
import dev.lockstep.block.Polling;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.quorum.ChildStatus;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import dev.lockstep.block.replication.SecondaryDisk.Route;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Predicate;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// Controls all `replication` nodes of a graph. They start, checkpoint and stop in one graph
/// transaction, so a checkpoint is consistent across them.
public final class Replication implements AutoCloseable {
    /// How long a step waits for requests in flight before it fails without a change.
    static final Duration DRAIN_TIMEOUT = Duration.ofSeconds(10);

    /// How long a command waits for the check of a replica, which then continues in the background.
    private static final Duration CHECK_TIMEOUT = Duration.ofSeconds(2);

    private static final Logger LOG = LoggerFactory.getLogger(Replication.class);

    private final Graph graph;
    private final Function<String, @Nullable Node> names;
    private final Consumer<ReplicationStatus> listener;

    /// Lets one command run at a time.
    private final Semaphore idle = new Semaphore(1);

    /// The quorums that have had a replica since replication was last stopped.
    private final Set<Node> replicated = ConcurrentHashMap.newKeySet();

    /// A replicated disk.
    private record Disk(Node node, ReplicationDevice device) {
        boolean isSecondary() {
            return device.mode() == Mode.SECONDARY;
        }

        Stage stage() {
            return device.stage();
        }

        Secondary secondary() {
            return (Secondary) Objects.requireNonNull(device.role());
        }

        BlockException invalid(String reason) {
            return new BlockException(Kind.INVALID, "node '%s': %s".formatted(node.name(), reason));
        }

        /// Returns the error for an operation that the node's state forbids.
        BlockException cannot(String operation) {
            return invalid("cannot %s: %s".formatted(operation, device.state().error()));
        }
    }

    /// Creates the controller of a graph's present and future `replication` nodes.
    ///
    /// @param names resolves a `top-id`
    /// @param listener receives each change of a node's state, and must not block
    public Replication(Graph graph, Function<String, @Nullable Node> names, Consumer<ReplicationStatus> listener) {
        this.graph = graph;
        this.names = names;
        this.listener = listener;
    }

    /// Puts a node that was just opened into its stored stage, if it is a `replication` node. A secondary that has
    /// failed over then serves its guest and continues its commit. Each command also does this first.
    public void recover(Node node) {
        if (node.bare() instanceof ReplicationDevice device) {
            idle.acquireUninterruptibly();
            try {
                tryRecover(new Disk(node, device));
            } finally {
                idle.release();
            }
        }
    }

    private void tryRecover(Disk disk) {
        Node node = disk.node();
        ReplicationDevice device = disk.device();
        if (device.role() == null) {
            device.attach(
                    disk.isSecondary()
                            ? new Secondary(graph, node, device, this::failSecondaries)
                            : new Primary(graph, node, device, replicated::add),
                    state -> report(ReplicationStatus.of(graph, node, device, state)));
        }
        if (disk.isSecondary() && disk.stage() == Stage.NEW) {
            try {
                disk.secondary().recover();
            } catch (BlockException e) {
                device.move(Stage.NEW, Stage.NEW, "cannot recover the stored stage: " + e.getMessage());
            }
        }
    }

    private void report(ReplicationStatus status) {
        if (status.error() != null) {
            LOG.warn("node '{}': {}", status.node(), status.error());
        } else if (status.stage() == Stage.RUNNING || status.isRedundant()) {
            LOG.info(
                    "node '{}' is {}{}",
                    status.node(),
                    status.stage().label(),
                    status.isRedundant() ? " and redundant" : "");
        } else {
            LOG.warn(
                    "node '{}': {} is {}, and the disk has no replica",
                    status.node(),
                    status.stage().isPromoted() ? "the failover" : "replication",
                    status.stage().label());
        }
        listener.accept(status);
    }

    /// A checkpoint covers all disks, so all of them keep the last one.
    private void failSecondaries(String cause) {
        secondaries(Stage::isStarted).forEach(disk -> disk.secondary().fail(cause));
    }

    /// Starts all nodes that have not been promoted. The current disk contents become the first checkpoint.
    ///
    /// @param mode the mode that all of them must have
    /// @param force whether to empty active and hidden disks that may have the only copy of some data
    /// @throws BlockException if one cannot start; then none has started
    public void start(Mode mode, boolean force) throws BlockException {
        runExclusively(() -> {
            List<Disk> promoted = disks(Stage::isPromoted);
            boolean demotes = mode == Mode.SECONDARY
                    && promoted.stream().allMatch(disk -> disk.secondary().canDemote());
            List<Disk> disks = disks(stage -> demotes || !stage.isPromoted());
            if (mode == Mode.SECONDARY && disks.isEmpty() && !promoted.isEmpty()) {
                throw promoted.getFirst()
                        .invalid("cannot start replication: the node has failed over, and serves the surviving guest."
                                + " To make it a secondary again, wait for the commit, restart the daemon, and"
                                + " start replication before a guest writes");
            }
            for (Disk disk : disks) {
                checkStart(disk, mode);
            }
            if (mode == Mode.SECONDARY) {
                reset(disks, Stage.RUNNING, force);
                replicated.clear();
            } else {
                primaries().forEach(Primary::start);
                trackQuorums();
            }
        });
    }

    /// Checks the replicas that have joined a quorum, and reports those that have left one. Each primary also does
    /// that periodically.
    public void trackQuorums() {
        graph.nodes().stream()
                .filter(it -> !PlainReplicas.of(graph, it).isEmpty())
                .forEach(replicated::add);
        primaries().forEach(Primary::trackQuorum);
        long deadline = System.nanoTime() + CHECK_TIMEOUT.toNanos();
        primaries().forEach(primary -> primary.awaitCheck(Duration.ofNanos(deadline - System.nanoTime())));
        // A blank plain replica counts as outdated until its quorum has found that it lacks nothing.
        boolean _ = Polling.until(
                Duration.ofNanos(deadline - System.nanoTime()),
                () -> replicated.stream()
                        .flatMap(it -> PlainReplicas.of(graph, it).stream())
                        .noneMatch(it -> it.state() == ChildStatus.State.OUTDATED && !it.isOnlyUnverified()));
    }

    private List<Primary> primaries() {
        List<Primary> found = new ArrayList<>();
        for (Disk disk : disks(_ -> true)) {
            if (disk.device().role() instanceof Primary primary) {
                found.add(primary);
            }
        }
        return found;
    }

    private void checkStart(Disk disk, Mode mode) throws BlockException {
        if (disk.device().mode() != mode) {
            throw disk.invalid("the node is a %s, and must be started in that mode"
                    .formatted(disk.isSecondary() ? "secondary" : "primary"));
        }
        if (disk.stage() == Stage.RUNNING) {
            throw disk.invalid("replication is already running");
        }
        if (disk.isSecondary()) {
            Node top = names.apply(disk.device().topId());
            if (top == null || !graph.isAbove(top, disk.node())) {
                throw disk.invalid("its top-id is '%s', which is not a node above it"
                        .formatted(disk.device().topId()));
            }
            disk.secondary().images().check();
            WritePath.requireNoBypass(graph, disk.node());
            if (disk.stage() == Stage.NEW && !disk.secondary().isUnused()) {
                throw disk.cannot("start replication");
            }
        } else if (disk.stage() == Stage.FAILED) {
            throw disk.cannot("start replication");
        } else if (disk.device().file().failure() != null) {
            throw disk.invalid("cannot start replication: the replica has timed out. Delete the node and add it again");
        } else {
            WritePath.requireTargetDisk(
                    graph,
                    disk.node(),
                    "node '%s': cannot start replication: "
                            .formatted(disk.node().name()));
        }
    }

    /// Starts or stops secondaries, which empties their active and hidden disks.
    private void reset(List<Disk> disks, Stage next, boolean force) throws BlockException {
        boolean starts = next == Stage.RUNNING;
        change(disks, change -> {
            for (Disk disk : force ? List.<Disk>of() : disks) {
                checkEmptying(disk, starts ? "start replication" : "stop replication");
            }
            prepareEmptying(disks);
            each(disks, secondary -> secondary.route(change, starts ? Route.PRESERVING : Route.DIRECT));
            discardCheckpoint(disks, () -> {
                each(disks, Secondary::beginSession);
                each(disks, secondary -> secondary.images().empty());
                if (!starts) {
                    each(disks, secondary -> secondary.store(Stage.STOPPED));
                }
            });
            disks.forEach(disk -> disk.device().enter(next, null));
        });
        each(disks, Secondary::updateReserve);
    }

    private static void checkEmptying(Disk disk, String operation) throws BlockException {
        if (disk.stage() == Stage.FAILED || disk.stage() == Stage.UNKNOWN) {
            throw disk.cannot(operation);
        }
        if (disk.stage() == Stage.STOPPED
                && StageRecord.hasWrites(disk.secondary().images().active())) {
            throw disk.invalid(("cannot %s: the active disk has the only copy of the guest's writes since the stop."
                            + " Fail over to keep them, or pass force=on to discard them")
                    .formatted(operation));
        }
    }

    /// Takes a checkpoint: the secondaries show their current disks and discard their guests' writes.
    ///
    /// @throws BlockException if a secondary has missed a write; all of them then keep the last checkpoint
    public void checkpoint() throws BlockException {
        runExclusively(() -> {
            List<Disk> disks = secondaries(Stage::isStarted);
            change(disks, _ -> {
                for (Disk disk : disks(_ -> true)) {
                    if (!disk.stage().isServed() || (disk.isSecondary() && disk.stage() == Stage.FAILED)) {
                        throw disk.cannot("take a checkpoint");
                    }
                    if (disk.isSecondary() && disk.stage() == Stage.STOPPED) {
                        throw disk.invalid(
                                "cannot take a checkpoint: replication is stopped. Resynchronise, and start it again");
                    }
                }
                prepareEmptying(disks);
                each(disks, secondary -> secondary.images().prepareDrop());
                discardCheckpoint(
                        disks, () -> each(disks, secondary -> secondary.images().dropCheckpoint()));
                try {
                    each(disks, secondary -> secondary.images().checkFiles());
                } catch (BlockException e) {
                    // The new checkpoint is complete, and its command must report that.
                    failSecondaries("an active or hidden disk has failed: " + e.getMessage());
                }
            });
        });
    }

    /// Prepares the guest's nodes for the next checkpoint, and makes it durable before the last one is discarded.
    private void prepareEmptying(List<Disk> disks) throws BlockException {
        for (Disk disk : disks) {
            CheckpointUsers.prepareEmptying(graph, disk.secondary().images());
            try {
                disk.secondary().images().disk().device().flush();
            } catch (BlockException e) {
                disk.secondary().reportFailure(e);
                throw e;
            }
        }
    }

    /// Runs steps whose failure leaves the guest's view between two checkpoints.
    private static void discardCheckpoint(List<Disk> disks, IoAction<BlockException> steps) throws BlockException {
        try {
            steps.run();
        } catch (BlockException e) {
            String cause = "an active or hidden disk could not be emptied: " + e.getMessage();
            disks.forEach(disk -> disk.secondary().loseCheckpoint(cause));
            throw e;
        }
    }

    /// Stops replication.
    ///
    /// @param failover if true, a secondary commits the checkpoint and its guest's writes to the disk
    ///     in the background, and rejects the primary's writes. Otherwise it keeps the disk as it is
    /// @param force with a failover, whether to commit active and hidden disks of unknown origin. Otherwise,
    ///     whether to empty them although they may have the only copy of some data
    public void stop(boolean failover, boolean force) throws BlockException {
        runExclusively(() -> {
            List<Disk> unstarted = disks(Stage.NEW::equals);
            if (failover) {
                failOver(force);
            } else if (!unstarted.isEmpty()) {
                throw unstarted.getFirst().cannot("stop replication");
            } else {
                reset(secondaries(stage -> !stage.isPromoted() && stage != Stage.STOPPED), Stage.STOPPED, force);
                stopPrimaries();
            }
        });
    }

    private void failOver(boolean force) throws BlockException {
        List<Disk> unstarted = secondaries(Stage.NEW::equals);
        if (!unstarted.isEmpty() && disks(stage -> stage != Stage.NEW).isEmpty()) {
            throw unstarted.getFirst().cannot("fail over");
        }
        List<Disk> disks = secondaries(stage -> !stage.isPromoted() && (force || stage != Stage.NEW));
        List<Disk> retried = secondaries(Stage.COMMIT_FAILED::equals);
        change(disks, change -> {
            for (Disk disk : disks) {
                if (disk.stage() == Stage.NO_CHECKPOINT || (disk.stage() == Stage.UNKNOWN && !force)) {
                    throw disk.cannot("fail over");
                }
                if (disk.stage() == Stage.NEW && !disk.secondary().isUnused()) {
                    throw disk.cannot("fail over");
                }
            }
            each(disks, secondary -> secondary.route(change, Route.FENCED));
            storeFailover(disks);
            disks.forEach(disk -> disk.device().enter(Stage.COMMITTING, null));
        });
        each(disks, Secondary::commit);
        each(retried, Secondary::commit);
        // The retry of a commit must not stop the replication to a new secondary.
        if (retried.isEmpty()) {
            stopPrimaries();
        }
    }

    /// No disk is promoted until all of them would keep their checkpoints through a power cut.
    private void storeFailover(List<Disk> disks) throws BlockException {
        try {
            each(disks, Secondary::flushCheckpoint);
            if (disks.size() > 1) {
                each(disks, secondary -> secondary.store(Stage.FAILED));
            }
            each(disks, secondary -> secondary.store(Stage.COMMITTING));
        } catch (BlockException e) {
            // A record may have been stored, so the primary must not change the targets any more.
            String cause = "cannot store the failover: " + e.getMessage();
            failSecondaries(cause);
            throw new BlockException(e.kind(), cause + ". Remove the cause, and repeat the failover", e);
        }
    }

    private void stopPrimaries() {
        replicated.clear();
        for (Disk disk : disks(Stage::isStarted)) {
            disk.device().enter(Stage.STOPPED, null);
        }
    }

    /// Cancels running checks and commits. The commits continue when their nodes are opened again.
    @Override
    public void close() {
        primaries().forEach(primary -> primary.endCheck(CHECK_TIMEOUT));
        secondaries(Stage::isPromoted).forEach(disk -> disk.secondary().cancelCommit());
    }

    /// Returns a message about the first disk that has failed, or whose replica receives no writes; otherwise null.
    public @Nullable String problem() {
        for (Disk disk : disks(_ -> true)) {
            String error = disk.device().role() instanceof Primary primary
                    ? primary.problem()
                    : disk.device().state().error();
            if (error != null) {
                return disk.invalid(error).getMessage();
            }
        }
        for (Node quorum : graph.nodes()) {
            for (ChildStatus replica : PlainReplicas.of(graph, quorum)) {
                String error = PlainReplicas.problem(graph, replica);
                if (error != null) {
                    return "node '%s': take no checkpoint, because the replica '%s' may lack writes: %s"
                            .formatted(quorum.name(), replica.child().currentName(graph), error);
                }
            }
        }
        replicated.retainAll(graph.nodes());
        for (Node quorum : replicated) {
            boolean hasPrimaryNode = disks(_ -> true).stream()
                    .anyMatch(disk -> !disk.isSecondary() && graph.isAbove(quorum, disk.node()));
            if (!hasPrimaryNode && PlainReplicas.of(graph, quorum).isEmpty()) {
                return "node '%s': its replica was deleted. Take no checkpoint; add a new one, or stop replication"
                        .formatted(quorum.name());
            }
        }
        return null;
    }

    private List<Disk> disks(Predicate<Stage> stages) {
        List<Disk> found = new ArrayList<>();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof ReplicationDevice device && stages.test(device.stage())) {
                found.add(new Disk(node, device));
            }
        }
        return found;
    }

    private List<Disk> secondaries(Predicate<Stage> stages) {
        return disks(stages).stream().filter(Disk::isSecondary).toList();
    }

    private static void each(List<Disk> disks, IoConsumer<Secondary, BlockException> step) throws BlockException {
        for (Disk disk : disks) {
            step.run(disk.secondary());
        }
    }

    /// Runs a step in one transaction, while all the secondaries are drained.
    private void change(List<Disk> disks, IoConsumer<Change, BlockException> step) throws BlockException {
        List<Node> targets = new ArrayList<>();
        each(disks, secondary -> targets.add(secondary.images().disk()));
        try (Change change = graph.change(DRAIN_TIMEOUT, targets.toArray(Node[]::new))) {
            step.run(change);
            change.commit();
        } finally {
            each(disks, Secondary::closeUnusedFilters);
        }
    }

    private void runExclusively(IoAction<BlockException> action) throws BlockException {
        if (!idle.tryAcquire()) {
            throw new BlockException(Kind.INVALID, "another command is changing the replication: try again");
        }
        try {
            disks(Stage.NEW::equals).forEach(this::tryRecover);
            action.run();
        } finally {
            idle.release();
        }
    }
}
