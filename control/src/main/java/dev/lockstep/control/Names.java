package dev.lockstep.control;

import dev.lockstep.block.graph.EdgeReport;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.qmp.QmpException;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Finds what commands name. What QEMU calls a device, the disk as a guest sees it, is an export
/// here, or one that `device_add` made; a node's name does as well.
record Names(Graph graph, ExportServer exports, Devices devices) {
    /// The node of a name.
    Node node(String name) throws QmpException {
        Node found = graph.node(name);
        if (found == null) {
            throw new QmpException("Failed to find node with node-name='%s'".formatted(name));
        }
        return found;
    }

    /// The node that a command names in one of two ways.
    ///
    /// @param device the id of an export or a device, or a node's name
    Node node(@Nullable String device, @Nullable String nodeName) throws QmpException {
        Node found = nodeName == null ? null : graph.node(nodeName);
        if (found == null && device != null) {
            found = deviceOrNull(device);
        }
        if (found == null) {
            throw new QmpException(
                    "Cannot find device='%s' nor node-name='%s'".formatted(text(device), text(nodeName)));
        }
        return found;
    }

    /// Returns the name of the node that a reference means, or the reference if there is none.
    String nodeNameOf(String reference) {
        Node found = graph.node(reference) == null ? deviceOrNull(reference) : null;
        return found == null ? reference : found.name();
    }

    /// The node below an export or a device, or the node of this name.
    Node device(String device) throws QmpException {
        return node(device, device);
    }

    /// The same, or null.
    @Nullable
    Node deviceOrNull(String device) {
        ExportServer.Entry export = exports.find(device);
        Gate edge = export == null ? devices.edge(device) : export.edge();
        return edge == null ? graph.node(device) : disk(edge);
    }

    /// The disk that a device's edge leads to, below what jobs and `block_set_io_throttle` put
    /// there; null without an edge.
    @Nullable
    Node disk(@Nullable Gate edge) {
        Node top = edge == null ? null : graph.target(edge);
        return top != null && (isImplied(top) || isJobs(top))
                ? disk(top.children().get("file"))
                : top;
    }

    /// The node that a snapshot, mirror, stream or commit of `top` replaces or changes: the one below
    /// any replication agent or write log, so that these stay in the guest's write path.
    Node belowTrackers(Node top) {
        Node found = top;
        for (Node node = top; node != null && NodeNames.isFilter(node); ) {
            boolean tracks = node.driver().equals("repagent") || node.driver().equals("blklogwrites");
            node = NodeNames.below(graph, node);
            found = tracks && node != null ? node : found;
        }
        return found;
    }

    /// Who changes a node in the name of whoever has it: the device that keeps others from it, or
    /// the monitor.
    String userOf(Node node) {
        return holder(node).map(Devices::user).orElse("the monitor");
    }

    /// The device that has a node as its disk.
    Optional<String> holder(Node node) {
        return devices.all().stream()
                .filter(device -> node.equals(disk(device.edge())))
                .map(Devices.Device::id)
                .findFirst();
    }

    /// The throttle that `block_set_io_throttle` put above a node, which commands see no more of
    /// than of the limits; null if there is none.
    @Nullable
    Node throttleAbove(Node node) {
        return graph.edges().stream()
                .filter(edge -> edge.target().equals(node))
                .map(EdgeReport::parent)
                .filter(parent -> parent != null && isImplied(parent))
                .findFirst()
                .orElse(null);
    }

    /// Whether a node has no name that a person chose, and is a throttle.
    private static boolean isImplied(Node node) {
        return node.driver().equals("throttle") && node.name().startsWith("#");
    }

    /// Whether a job has put a node above a disk, and nobody has chosen its name.
    static boolean isJobs(Node node) {
        return node.name().startsWith("#") && (node.driver().equals("mirror_top") || isMergedBelow(node));
    }

    /// Whether a job takes what is below a node into images below that, and ends with both gone.
    static boolean isMergedBelow(Node node) {
        return node.driver().equals("commit_top");
    }

    private static String text(@Nullable String name) {
        return name == null ? "" : name;
    }
}
