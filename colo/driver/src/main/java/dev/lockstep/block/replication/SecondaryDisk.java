package dev.lockstep.block.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.filter.snapshotaccess.SnapshotAccessOpener;
import dev.lockstep.block.format.Layer;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Change;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.job.LiveOptions;
import dev.lockstep.block.job.LiveWork;
import dev.lockstep.block.job.MirrorOptions;
import dev.lockstep.block.job.MirrorWork;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Opened;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.open.Registry;
import dev.lockstep.block.overlay.BufferOverlay;
import dev.lockstep.block.overlay.ByteBudget;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// The images below a secondary's node, as currently found in the graph. While replication runs,
/// two filters are among the images:
///
///        the guest                              the primary
///            |                                       |
///       replication                          copy-before-write
///            | file                           | file        | target
///       active disk                    secondary disk   hidden disk
///            | backing                        |             |
///            +-------> snapshot-access -------+-------------+
///
/// Otherwise the hidden disk is below the active one, and the secondary disk below that.
final class SecondaryDisk {
    private static final String FILE = "file";
    private static final String BACKING = "backing";
    private static final String TARGET = "target";
    private static final String SNAPSHOT = "snapshot-access";

    /// The active and the hidden disk.
    static final int LAYERS = 2;

    private static final Registry DRIVERS = Registry.ofCore().with(SNAPSHOT, SnapshotAccessOpener::read);

    /// The way in which the primary reaches the target disk. All but the first lead through a [TargetGuard].
    enum Route {
        DIRECT,
        /// Through the copy-before-write filter.
        PRESERVING,
        /// Without before-images.
        WATCHED,
        /// Read-only.
        FENCED
    }

    private final Graph graph;
    private final Node active;
    private final Node hidden;
    private final Node disk;
    private final @Nullable Node snapshot;
    private final @Nullable Node saving;

    /// Finds the images and filters from the active disk down.
    ///
    /// @throws BlockException if an image is missing
    SecondaryDisk(Graph graph, Node top) throws BlockException {
        this.graph = graph;
        active = skipBackups(top);
        Node below = skipBackups(child(active, BACKING));
        if (below.driver().equals(SNAPSHOT)) {
            snapshot = below;
            saving = child(below, FILE);
            hidden = skipBackups(child(saving, TARGET));
            disk = child(saving, FILE);
        } else {
            snapshot = null;
            saving = null;
            hidden = below;
            disk = child(below, BACKING);
        }
    }

    /// Returns the image below the filters that backups have inserted.
    private Node skipBackups(Node node) throws BlockException {
        return CheckpointUsers.isBackupFilter(node) ? skipBackups(child(node, FILE)) : node;
    }

    /// Fails during a backup of the hidden disk, which a checkpoint or a commit would change without a write.
    void requireNoBackupOfHidden() throws BlockException {
        if (parents(hidden).stream().anyMatch(CheckpointUsers::isBackupFilter)) {
            throw new BlockException(
                    Kind.DENIED,
                    "cannot empty the hidden disk '%s': a backup copies it. Wait for that job, or cancel it"
                            .formatted(hidden.name()));
        }
    }

    private Node child(Node parent, String role) throws BlockException {
        Gate edge = parent.children().get(role);
        Node found = edge == null ? null : graph.target(edge);
        if (found == null) {
            throw invalid(
                    parent,
                    "it has no '%s'; a secondary needs an active, a hidden and a secondary disk".formatted(role));
        }
        return found;
    }

    private static BlockException invalid(Node node, String reason) {
        return new BlockException(Kind.INVALID, "node '%s': %s".formatted(node.name(), reason));
    }

    /// Returns the secondary disk, which the primary writes to.
    Node disk() {
        return disk;
    }

    Node activeNode() {
        return active;
    }

    Node hiddenNode() {
        return hidden;
    }

    BlockDevice active() {
        return active.bare();
    }

    BlockDevice hidden() {
        return hidden.bare();
    }

    boolean isEmpty() throws BlockException {
        return !StageRecord.hasWrites(active()) && !StageRecord.hasWrites(hidden());
    }

    /// Identifies the target by its file name without the directory, so that the images can be moved.
    int targetHash() {
        return disk.filename().substring(disk.filename().lastIndexOf('/') + 1).hashCode();
    }

    /// Checks that the images have equal sizes, are writable, and can be emptied.
    void check() throws BlockException {
        for (Node node : List.of(active, hidden, disk)) {
            BlockDevice device = node.device();
            if (device.size() != disk.device().size()) {
                throw invalid(
                        node,
                        "it has %d bytes, and the secondary disk has %d"
                                .formatted(device.size(), disk.device().size()));
            }
            if (device.capabilities().readOnly()) {
                throw invalid(node, "it is read-only, and replication writes to it");
            }
            if (!node.equals(disk) && !(node.bare() instanceof Layer)) {
                throw invalid(node, "it cannot be emptied: make it a qcow2 image");
            }
        }
    }

    /// Does what [#dropCheckpoint] does, and leaves no leaked space after a crash.
    void empty() throws BlockException {
        dropCheckpoint();
        hidden().flush();
        active().flush();
    }

    /// Makes the secondary disk's current contents the checkpoint. No request may be in flight.
    ///
    /// The hidden disk is emptied first. After a commit, the guest's view is then the same at every step.
    void dropCheckpoint() throws BlockException {
        if (saving != null && saving.bare() instanceof CopyBeforeWrite filter) {
            filter.renew();
        }
        for (Node node : List.of(hidden, active)) {
            if (node.bare() instanceof Layer layer) {
                layer.makeEmpty();
            }
        }
    }

    /// Flushes the images that [#dropCheckpoint] must write to, so that a full or failed drive shows while the
    /// checkpoint is intact. The data of the others need never reach the drive.
    void prepareDrop() throws BlockException {
        for (BlockDevice image : List.of(hidden(), active())) {
            if (!(image instanceof Layer layer && layer.emptiesInMemory())) {
                image.flush();
            }
        }
    }

    /// Syncs the files of the emptied images. A failed write-back would otherwise show only in a failover.
    void checkFiles() throws BlockException {
        for (Node node : List.of(hidden, active)) {
            for (var child : node.children().entrySet()) {
                if (!child.getKey().equals(BACKING)) {
                    child.getValue().flush();
                }
            }
        }
    }

    /// Moves the users of the secondary disk to a route. [#closeUnusedFilters] must follow the change.
    ///
    /// @return the node of the new guard, or null if the route has none
    @Nullable
    Node route(Change change, Route route, Secondary secondary) throws BlockException {
        List<Gate> staying = new ArrayList<>(hidden.children().values());
        if (snapshot != null) {
            change.replace(snapshot, hidden);
        }
        for (Node old : guards()) {
            change.replace(
                    old,
                    disk,
                    snapshot == null ? List.of() : snapshot.children().values());
            staying.addAll(old.children().values());
        }
        if (route == Route.DIRECT) {
            return null;
        }
        Node guard = addGuard(route, secondary);
        change.replace(disk, guard, staying);
        if (route == Route.PRESERVING) {
            Opened view = DRIVERS.open(
                    graph, Options.EMPTY.with("driver", SNAPSHOT).with(FILE, guard.name()), Inherited.NOTHING);
            Node upper = view.root();
            view.leaveToGraph();
            graph.leaveToUsers(upper);
            change.replace(hidden, upper, staying);
        }
        return guard;
    }

    private Node addGuard(Route route, Secondary secondary) throws BlockException {
        String name = graph.freshName();
        String user = "node '%s'".formatted(name);
        boolean preserves = route == Route.PRESERVING;
        Access access = new Access(route == Route.FENCED, preserves ? Sharing.EVERY_WRITE : Sharing.AS_USERS);
        Gate file = graph.connect(disk, user, FILE, access);
        Capabilities capabilities = new Gate(disk.device()).capabilities();
        Map<String, Gate> children = new LinkedHashMap<>(Map.of(FILE, file));
        Node guard;
        if (preserves) {
            Gate target = graph.connect(hidden, user, TARGET, new Access(false, Sharing.AS_USERS));
            children.put(TARGET, target);
            var before = new BufferOverlay(
                    "old bytes of " + file.description(),
                    file,
                    target,
                    CopyBeforeWrite.clusterBytes(0),
                    ByteBudget.unlimited());
            var filter = new CopyBeforeWrite(file, before);
            var device = new TargetGuard(filter, capabilities, secondary);
            guard = new Node(name, "copy-before-write", disk.filename(), device, filter, children);
        } else {
            guard = new Node(name, "raw", disk.filename(), new TargetGuard(file, capabilities, secondary), children);
        }
        graph.add(guard);
        return guard;
    }

    private List<Node> guards() {
        return parents(disk).stream()
                .filter(node -> node.device() instanceof TargetGuard)
                .toList();
    }

    private List<Node> parents(Node child) {
        return graph.nodes().stream()
                .filter(node -> node.children().values().stream().anyMatch(edge -> child.equals(graph.target(edge))))
                .toList();
    }

    /// Closes the filters that a change has removed, or has not inserted because it failed.
    ///
    /// @param current the guard that stays even without users
    void closeUnusedFilters(@Nullable Node current) throws BlockException {
        for (Node guard : guards()) {
            if (!guard.equals(current)) {
                for (Node view : parents(guard)) {
                    if (view.driver().equals(SNAPSHOT)) {
                        closeIfUnused(view);
                    }
                }
                closeIfUnused(guard);
            }
        }
    }

    private void closeIfUnused(Node node) throws BlockException {
        if (graph.nodes().contains(node) && graph.users(node).isEmpty()) {
            graph.remove(node);
        }
    }

    /// Returns the job that commits the images to the secondary disk, empties them, and then replaces them with it.
    LiveWork commit() throws BlockException {
        check();
        requireNoBackupOfHidden();
        var options = new LiveOptions(
                graph, "failover of " + active, LAYERS, LiveOptions.Requests.DEFAULT, "", Replication.DRAIN_TIMEOUT);
        var mirror = new MirrorOptions(null, false, false, MirrorOptions.GRANULARITY_DEFAULT, true, (_, target) -> {
            empty();
            return target;
        });
        return new MirrorWork(options, active, disk, mirror);
    }
}
