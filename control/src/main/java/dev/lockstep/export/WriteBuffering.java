package dev.lockstep.export;

import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import java.util.Set;

/// Knows which disks can lose completed writes when the process is killed.
public final class WriteBuffering {
    /// The drivers that keep neither data nor metadata of a completed write in this process.
    private static final Set<String> UNBUFFERED = Set.of(
            "file",
            "host_device",
            "raw",
            "luks",
            "nbd",
            "null-co",
            "null-aio",
            "quorum",
            "throttle",
            "copy-on-read",
            "copy-before-write",
            "preallocate",
            "repagent",
            "delay",
            "blkdebug");

    /// The formats that keep the metadata of a completed write in a mapping log too.
    private static final Set<String> LOGGED =
            Set.of("qcow2", "qcow", "qed", "vdi", "vpc", "vhdx", "vmdk", "parallels", "overlay");

    private WriteBuffering() {}

    /// Returns whether a node itself is known to keep neither data nor metadata in this process.
    public static boolean isUnbuffered(Node node) {
        return UNBUFFERED.contains(node.driver());
    }

    /// Returns whether any node behind an edge may keep data or metadata in this process.
    public static boolean hasBuffers(Graph graph, Gate edge) {
        Node node = graph.target(edge);
        return node == null
                || !isUnbuffered(node)
                || node.children().values().stream().anyMatch(child -> hasBuffers(graph, child));
    }

    /// Returns whether the unflushed writes through an edge are known to have left the process.
    public static boolean survivesKill(Graph graph, Gate edge) {
        Node node = graph.target(edge);
        return node != null
                && (isUnbuffered(node) || LOGGED.contains(node.driver()))
                && !node.losesWrites()
                && node.children().values().stream().allMatch(child -> survivesKill(graph, child));
    }
}
