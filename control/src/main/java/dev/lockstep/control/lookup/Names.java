package dev.lockstep.control.lookup;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.qmp.QmpException;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;

/// Resolves the node names and device IDs in commands. Where QEMU takes a device, Lockstep takes an
/// export ID, the ID from `device_add`, or a node name.
@SuppressWarnings("InvalidBlockTag")
public record Names(Graph graph, ExportTable exports, Devices devices) {
    /// Returns the node with this name.
    public Node node(String name) throws QmpException {
        Node found = graph.node(name);
        if (found == null) {
            throw new QmpException("Failed to find node with node-name='%s'".formatted(name));
        }
        return found;
    }

    /// Returns the node that a command identifies by either of two arguments.
    ///
    /// @param device an export ID, a device ID or a node name
    public Node node(@Nullable String device, @Nullable String nodeName) throws QmpException {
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
    public String nodeNameOf(String reference) {
        Node found = graph.node(reference) == null ? deviceOrNull(reference) : null;
        return found == null ? reference : found.name();
    }

    /// Returns the node of an export or device, or the node with this name.
    public Node device(String device) throws QmpException {
        return node(device, device);
    }

    /// Returns the node of an export or device, the node with this name, or null.
    @Nullable
    public Node deviceOrNull(String device) {
        ExportTable.Entry export = exports.find(device);
        Gate edge = export == null ? devices.edge(device) : export.edge();
        return edge == null ? graph.node(device) : disk(edge);
    }

    /// Returns the node that an edge leads to, below the implicit filters of jobs and
    /// `block_set_io_throttle`. Returns null without an edge.
    @Nullable
    public Node disk(@Nullable Gate edge) {
        Node top = edge == null ? null : graph.target(edge);
        return top != null && (isImplicitThrottle(top) || isImplicitJobFilter(top))
                ? disk(top.children().get("file"))
                : top;
    }

    /// The node that a snapshot, mirror, stream or commit of `top` replaces or changes: the one below
    /// any replication agent, write log or write-through filter, so that these stay in the guest's write path.
    public Node belowTrackers(Node top) {
        if (top.driver().equals("write-through")) {
            return belowTrackers(Objects.requireNonNull(disk(top.children().get("file"))));
        }
        Node found = top;
        for (Node node = top; node != null && NodeNames.isFilter(node); ) {
            boolean tracks = node.driver().equals("repagent") || node.driver().equals("blklogwrites");
            node = NodeNames.below(graph, node);
            found = tracks && node != null ? node : found;
        }
        return found;
    }

    /// Returns the user as which the monitor changes a node: the device that holds it, or else the
    /// monitor itself.
    public String userOf(Node node) {
        return holder(node).map(Devices::user).orElse("the monitor");
    }

    /// Returns the ID of the device whose disk is this node.
    public Optional<String> holder(Node node) {
        return devices.all().stream()
                .filter(device -> node.equals(disk(device.edge())))
                .map(Devices.Device::id)
                .findFirst();
    }

    /// Returns the implicit filter that `block_set_io_throttle` inserted above a node, or null.
    @Nullable
    public Node throttleAbove(Node node) {
        return graph.above(node).stream()
                .filter(it -> isImplicitThrottle(it) && node.equals(NodeNames.below(graph, it)))
                .findFirst()
                .orElse(null);
    }

    /// Returns whether a node is an implicit throttle filter.
    private static boolean isImplicitThrottle(Node node) {
        return node.driver().equals("throttle") && node.name().startsWith("#");
    }

    /// Returns whether a node is a job's implicit filter.
    public static boolean isImplicitJobFilter(Node node) {
        return node.name().startsWith("#") && (node.driver().equals("mirror_top") || isCommitFilter(node));
    }

    /// Returns whether a node is the filter of an intermediate commit.
    public static boolean isCommitFilter(Node node) {
        return node.driver().equals("commit_top");
    }

    private static String text(@Nullable String name) {
        return name == null ? "" : name;
    }
}
