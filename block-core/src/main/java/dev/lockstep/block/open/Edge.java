package dev.lockstep.block.open;

import static java.util.Objects.requireNonNull;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.FleecingImage;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.graph.Permissions;
import dev.lockstep.block.overlay.TargetImage;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A child that a driver requested while reading its options. It is connected before the driver
/// opens its device.
public final class Edge {
    /// The node that an edge leads to.
    sealed interface Target {}

    /// A node that is opened together with its parent.
    record Described(Plan plan) implements Target {}

    /// A node that is open already.
    record Named(String nodeName) implements Target {}

    /// The roles of the child whose file name is also its parent's.
    private static final Set<String> PRIMARY = Set.of("file", "image");

    private final String role;
    private final Target target;
    private Access access;

    /// The graph's edge to the child.
    private @Nullable Gate connected;

    /// What the driver uses: [#connected], or the child's filter above it.
    private @Nullable Gate gate;

    private @Nullable Graph within;

    /// Creates an unconnected edge.
    ///
    /// @param role the child's role, such as `file` or `children.1`
    Edge(String role, Target target, Access access) {
        this.role = role;
        this.target = target;
        this.access = access;
    }

    String role() {
        return role;
    }

    /// Returns whether the child's file name is also its parent's: a format's `file`, or a filter's
    /// `image`.
    boolean isPrimary() {
        return PRIMARY.contains(role);
    }

    Target target() {
        return target;
    }

    Access access() {
        return access;
    }

    /// Adds required permissions. Must be called before the edge is connected.
    void require(Permissions permissions) {
        access = access.with(permissions);
    }

    /// Makes the edge read-only. Must be called before the edge is connected.
    void setReadOnly() {
        access = Access.shared(true);
    }

    void connect(Gate made, Node child, Graph graph) {
        connected = made;
        gate = child.filtered(made);
        within = graph;
    }

    /// Returns the child; null if it is not connected.
    public @Nullable Node node() {
        return within == null || connected == null ? null : within.target(connected);
    }

    /// The gate to the child. Each request of the parent goes through it.
    ///
    /// @throws IllegalStateException while the parent's options are still being read
    public Gate gate() {
        Gate made = gate;
        if (made == null) {
            throw new IllegalStateException("the child is not open yet");
        }
        return made;
    }

    /// Returns the child's driver device, without the filters for its common options.
    public BlockDevice bare() {
        Node node = node();
        return node == null ? gate().device() : node.bare();
    }

    /// Returns [TargetImage#skipsRemoteHoles] for the child.
    public boolean skipsRemoteHoles() {
        Node node = node();
        return within != null && node != null && TargetImage.of(within, node).skipsRemoteHoles();
    }

    /// Returns the child as the target that preserves the old data of `disk`.
    public FleecingImage asTargetFor(Edge disk) {
        return new FleecingImage(
                requireNonNull(within), requireNonNull(disk.node()), requireNonNull(node()), requireNonNull(connected));
    }

    /// Returns the sector size in bytes of the block device that holds the child's raw disk, also below overlays, or 0.
    int deviceSectorBytes() {
        return sectorBytes(node());
    }

    private int sectorBytes(@Nullable Node node) {
        if (node == null) {
            return 0;
        } else if (node.bare() instanceof FileDevice file) {
            return file.sectorBytes();
        }
        // The sectors of an image are unrelated to those of the device that stores its file.
        return node.children().entrySet().stream()
                .filter(child -> child.getKey().equals("backing") || !Formats.isFormat(node.driver()))
                .mapToInt(child -> sectorBytes(requireNonNull(within).target(child.getValue())))
                .max()
                .orElse(0);
    }

    /// Looks up a node in the same graph. Returns null if there is none.
    public @Nullable Node nodeBeside(String name) {
        return within == null ? null : within.node(name);
    }

    /// Returns the name of the child's file as it was given, or an empty string.
    public String filename() {
        Node node = node();
        return node == null ? "" : node.filename();
    }

    /// Returns a node's depth in the child's backing chain: 1 for the child, 2 for its backing
    /// image, and 0 if it is not in the chain. Filters do not count.
    public int layer(String nodeName) {
        int layer = 1;
        Node node = node();
        while (node != null) {
            if (node.name().equals(nodeName)) {
                return layer;
            }
            boolean filter = node.bare() instanceof FilterDevice;
            Gate next = node.children().get(filter ? "file" : "backing");
            node = within == null || next == null ? null : within.target(next);
            layer += filter ? 0 : 1;
        }
        return 0;
    }
}
