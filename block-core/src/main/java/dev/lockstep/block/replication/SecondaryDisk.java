package dev.lockstep.block.replication;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWrite;
import dev.lockstep.block.filter.copybeforewrite.CopyBeforeWriteOpener;
import dev.lockstep.block.filter.snapshotaccess.SnapshotAccessOpener;
import dev.lockstep.block.format.Layer;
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
import java.time.Duration;
import java.util.List;
import java.util.Objects;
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
    private static final int LAYERS = 2;

    private static final Registry DRIVERS = Registry.ofCore()
            .with("copy-before-write", CopyBeforeWriteOpener::read)
            .with(SNAPSHOT, SnapshotAccessOpener::read);

    private final Graph graph;
    private final Node active;
    private final Node hidden;
    private final Node disk;
    private final @Nullable Node snapshot;
    private final @Nullable Node saving;

    /// The nodes that the next transaction inserts.
    private @Nullable Opened addition;

    /// Finds the images and filters below a node.
    ///
    /// @throws BlockException if an image is missing
    SecondaryDisk(Graph graph, Node replication) throws BlockException {
        this.graph = graph;
        active = child(replication, FILE);
        Node below = child(active, BACKING);
        if (below.driver().equals(SNAPSHOT)) {
            snapshot = below;
            saving = child(below, FILE);
            hidden = child(saving, TARGET);
            disk = child(saving, FILE);
        } else {
            snapshot = null;
            saving = null;
            hidden = below;
            disk = child(below, BACKING);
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

    /// Why a write of the primary was refused, or null.
    @Nullable
    BlockException refusal() {
        return saving != null && saving.bare() instanceof CopyBeforeWrite filter ? filter.refusal() : null;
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

    /// Makes the secondary disk's current contents the checkpoint. No request may be in flight.
    void renew() throws BlockException {
        if (saving != null && saving.bare() instanceof CopyBeforeWrite filter) {
            filter.renew();
        }
        for (Node node : List.of(active, hidden)) {
            if (node.bare() instanceof Layer layer) {
                layer.makeEmpty();
            }
        }
    }

    /// Opens the filters, for [#start].
    void openFilters() throws BlockException {
        addition = DRIVERS.open(
                graph,
                Options.EMPTY
                        .with("driver", SNAPSHOT)
                        .with("file.driver", "copy-before-write")
                        .with("file.file", disk.name())
                        .with("file.target", hidden.name()),
                Inherited.NOTHING);
    }

    /// Opens a read-only node above the secondary disk, for [#fence].
    void openFence() throws BlockException {
        addition = DRIVERS.open(
                graph,
                Options.EMPTY.with("driver", "raw").with("file", disk.name()),
                Inherited.NOTHING.withReadOnly(true));
    }

    /// Inserts the filters. The secondary disk's current contents become the checkpoint.
    void start(Change change) throws BlockException {
        Node upper = Objects.requireNonNull(addition).root();
        renew();
        change.replace(disk, child(upper, FILE));
        change.replace(hidden, upper);
    }

    /// Removes the filters without a failover. All users then see the current secondary disk.
    void stop(Change change) throws BlockException {
        renew();
        takeOut(change, disk);
    }

    /// Flushes the hidden disk, removes the filters, and makes the secondary disk read-only for the
    /// primary.
    void fence(Change change) throws BlockException {
        hidden.device().flush();
        takeOut(change, Objects.requireNonNull(addition).root());
    }

    private void takeOut(Change change, Node successor) throws BlockException {
        if (snapshot != null && saving != null) {
            change.replace(snapshot, hidden);
            change.replace(saving, successor);
        }
    }

    /// Hands the nodes that were opened over to their users, or closes them if they have none.
    void releaseOpened() throws BlockException {
        Opened opened = addition;
        addition = null;
        if (opened != null) {
            Node root = opened.root();
            if (!graph.users(root).isEmpty()) {
                opened.leaveToGraph();
                graph.leaveToUsers(root);
            }
            opened.close();
        }
    }

    /// Returns the job that commits the images to the secondary disk and then replaces them with it.
    LiveWork commit(Duration timeout) throws BlockException {
        LiveOptions options =
                new LiveOptions(graph, "failover of " + active, LAYERS, LiveOptions.Requests.DEFAULT, "", timeout);
        return new MirrorWork(options, active, disk, MirrorOptions.BACKGROUND);
    }

    /// Closes the filters after their removal from the graph.
    void closeFilters() throws BlockException {
        if (snapshot != null && saving != null) {
            graph.remove(snapshot);
            graph.remove(saving);
        }
    }
}
