package dev.lockstep.control.export;

import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.export.vhost.DiskSession;
import dev.lockstep.nbd.Export;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// A node of the daemon as the disk of a vhost-user-blk export. It loses writes only when the process is killed, so
/// its lease never ends.
///
/// @param edge the graph edge of the export
/// @param writethrough whether every write is flushed before it is acknowledged
record NodeSession(Graph graph, Gate edge, Export export, boolean writethrough)
        implements DiskSession, DiskSession.Lease {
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

    @Override
    public Lease leaseNow() {
        return this;
    }

    @Override
    public Lease awaitLease() {
        return this;
    }

    @Override
    public Gate gate() {
        return export.root();
    }

    @Override
    public byte[] history() {
        return new byte[] {1};
    }

    /// The export flushes when a connection ends, so unflushed writes mean that an earlier process was killed.
    @Override
    public boolean lacksWrites(byte[] history, boolean unflushed) {
        return unflushed && !writethrough && buffersWrites(graph.target(edge));
    }

    private boolean buffersWrites(@Nullable Node node) {
        return node == null
                || !UNBUFFERED.contains(node.driver())
                || node.children().values().stream().map(graph::target).anyMatch(this::buffersWrites);
    }

    @Override
    public boolean isPlainFile() {
        Node node = graph.target(edge);
        if (node != null && node.bare() instanceof RawDevice) {
            Gate file = node.children().get("file");
            node = file == null ? null : graph.target(file);
        }
        return node != null && node.bare() instanceof FileDevice;
    }
}
