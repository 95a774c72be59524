package dev.lockstep.block.replication;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.JobTerms;
import dev.lockstep.block.job.LiveJob;
import dev.lockstep.block.replication.ReplicationDevice.Mode;
import dev.lockstep.block.replication.ReplicationDevice.Stage;
import java.time.Duration;
import java.util.ArrayList;
import java.util.EnumSet;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.Function;
import org.jspecify.annotations.Nullable;

/// Controls all `replication` nodes of a graph. They start, checkpoint and stop in one graph
/// transaction, so a checkpoint is consistent across them.
public final class Replication implements AutoCloseable {
    /// How long a step waits for requests in flight before it fails without a change.
    private static final Duration DRAIN_TIMEOUT = Duration.ofSeconds(10);

    private static final String NOT_STARTED = "replication has not been started";

    private final Graph graph;
    private final Function<String, @Nullable Node> names;
    private final AtomicBoolean busy = new AtomicBoolean();
    private final List<LiveJob> commits = new CopyOnWriteArrayList<>();

    /// A replicated disk.
    private record Disk(Node node, ReplicationDevice device) {
        boolean isSecondary() {
            return device.mode() == Mode.SECONDARY;
        }

        BlockException invalid(String reason) {
            return new BlockException(Kind.INVALID, "node '%s': %s".formatted(node.name(), reason));
        }
    }

    private interface Action {
        void run() throws BlockException;
    }

    /// Prepares a secondary's images for a step.
    private interface Opening {
        void open(SecondaryDisk images) throws BlockException;
    }

    /// Changes a secondary's images while they are drained.
    private interface Step {
        void apply(SecondaryDisk images, Change change) throws BlockException;
    }

    /// Creates the controller of a graph's present and future `replication` nodes.
    ///
    /// @param names resolves a `top-id`
    public Replication(Graph graph, Function<String, @Nullable Node> names) {
        this.graph = graph;
        this.names = names;
    }

    /// Starts all nodes that have not been promoted. The current disk contents become the first
    /// checkpoint.
    ///
    /// @param mode the mode that all of them must have
    /// @throws BlockException if one cannot start; then none has started
    public void start(Mode mode) throws BlockException {
        runExclusively(() -> {
            List<Disk> disks = disks(EnumSet.range(Stage.NEW, Stage.STOPPED));
            List<SecondaryDisk> images = new ArrayList<>();
            for (Disk disk : disks) {
                checkStart(disk, mode);
                if (disk.isSecondary()) {
                    images.add(images(disk));
                    images.getLast().check();
                }
            }
            change(images, SecondaryDisk::openFilters, SecondaryDisk::start);
            disks.forEach(disk -> disk.device().enter(Stage.RUNNING));
        });
    }

    private void checkStart(Disk disk, Mode mode) throws BlockException {
        if (disk.device().mode() != mode) {
            throw disk.invalid("the node is a %s, and must be started in that mode"
                    .formatted(disk.isSecondary() ? "secondary" : "primary"));
        }
        if (disk.device().stage() == Stage.RUNNING) {
            throw disk.invalid("replication is already running");
        }
        Node top = names.apply(disk.device().topId());
        if (disk.isSecondary() && (top == null || !reaches(top, disk.node()))) {
            throw disk.invalid("its top-id is '%s', which is not a node above it"
                    .formatted(disk.device().topId()));
        }
    }

    private boolean reaches(Node from, Node to) {
        return from.equals(to)
                || from.children().values().stream()
                        .map(graph::target)
                        .anyMatch(next -> next != null && reaches(next, to));
    }

    /// Takes a checkpoint: the secondaries show their current disks and discard their guests' writes.
    public void checkpoint() throws BlockException {
        runExclusively(() -> {
            checkStarted();
            change(running(), _ -> {}, (images, _) -> images.renew());
        });
    }

    /// Stops replication.
    ///
    /// @param failover if true, a secondary commits the checkpoint and its guest's writes to the disk
    ///     in the background, and rejects the primary's writes. Otherwise it keeps the disk as it is
    public void stop(boolean failover) throws BlockException {
        runExclusively(() -> {
            if (failover) {
                failOver();
                return;
            }
            checkStarted();
            List<SecondaryDisk> images = running();
            change(images, _ -> {}, SecondaryDisk::stop);
            end(images, Stage.STOPPED);
        });
    }

    private void failOver() throws BlockException {
        List<SecondaryDisk> images = running();
        change(images, SecondaryDisk::openFence, SecondaryDisk::fence);
        end(images, Stage.UNCOMMITTED);
        for (Disk disk : disks(EnumSet.of(Stage.UNCOMMITTED))) {
            SecondaryDisk promoted = images(disk);
            LiveJob job = new LiveJob(
                    "failover of " + disk.node(),
                    "commit",
                    JobTerms.ALONE,
                    promoted.commit(DRAIN_TIMEOUT),
                    new CommitListener(disk.node(), disk.device()));
            disk.device().enter(Stage.PROMOTED);
            commits.add(job);
            job.start();
        }
    }

    private void end(List<SecondaryDisk> images, Stage ofSecondaries) throws BlockException {
        for (Disk disk : disks(EnumSet.of(Stage.RUNNING))) {
            disk.device().enter(disk.isSecondary() ? ofSecondaries : Stage.STOPPED);
        }
        for (SecondaryDisk each : images) {
            each.closeFilters();
        }
    }

    /// Cancels running commits. No data is lost: it stays in the active and hidden disks.
    @Override
    public void close() {
        for (LiveJob job : commits) {
            try {
                job.cancel(true);
            } catch (BlockException _) {
                // It has ended.
            }
            job.awaitEnd(DRAIN_TIMEOUT);
        }
    }

    /// Returns a message about the first failed disk; null if none has failed.
    public @Nullable String problem() {
        for (Disk disk : disks(EnumSet.allOf(Stage.class))) {
            String found = problem(disk);
            if (found != null) {
                return disk.invalid(found).getMessage();
            }
        }
        return null;
    }

    private @Nullable String problem(Disk disk) {
        if (disk.device().stage() == Stage.NEW) {
            return NOT_STARTED;
        }
        BlockException failure = disk.device().failure();
        if (disk.isSecondary() && disk.device().stage() == Stage.RUNNING) {
            try {
                failure = images(disk).refusal();
            } catch (BlockException e) {
                failure = e;
            }
        }
        return failure == null ? null : failure.getMessage();
    }

    private void checkStarted() throws BlockException {
        for (Disk disk : disks(EnumSet.of(Stage.NEW))) {
            throw disk.invalid(NOT_STARTED);
        }
    }

    private List<Disk> disks(Set<Stage> stages) {
        List<Disk> found = new ArrayList<>();
        for (Node node : graph.nodes()) {
            if (node.bare() instanceof ReplicationDevice device && stages.contains(device.stage())) {
                found.add(new Disk(node, device));
            }
        }
        return found;
    }

    private SecondaryDisk images(Disk disk) throws BlockException {
        return new SecondaryDisk(graph, disk.node());
    }

    private List<SecondaryDisk> running() throws BlockException {
        List<SecondaryDisk> found = new ArrayList<>();
        for (Disk disk : disks(EnumSet.of(Stage.RUNNING))) {
            if (disk.isSecondary()) {
                found.add(images(disk));
            }
        }
        return found;
    }

    /// Prepares each disk, then applies a step to all of them in one transaction.
    private void change(List<SecondaryDisk> disks, Opening opening, Step step) throws BlockException {
        try {
            for (SecondaryDisk disk : disks) {
                opening.open(disk);
            }
            Node[] touched = disks.stream().map(SecondaryDisk::disk).toArray(Node[]::new);
            try (Change change = graph.change(DRAIN_TIMEOUT, touched)) {
                for (SecondaryDisk disk : disks) {
                    step.apply(disk, change);
                }
                change.commit();
            }
        } finally {
            for (SecondaryDisk disk : disks) {
                disk.releaseOpened();
            }
        }
    }

    private void runExclusively(Action action) throws BlockException {
        if (!busy.compareAndSet(false, true)) {
            throw new BlockException(Kind.INVALID, "another command is changing the replication: try again");
        }
        try {
            action.run();
        } finally {
            busy.set(false);
        }
    }
}
