package dev.lockstep.control.export;

import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.raw.RawDevice;
import dev.lockstep.export.WriteBuffering;
import dev.lockstep.export.vhost.DiskSession;
import dev.lockstep.nbd.Export;
import java.nio.ByteBuffer;
import java.util.Arrays;
import org.jspecify.annotations.Nullable;

/// A node of the daemon as the disk of a vhost-user-blk export. It loses writes only when the process is killed, so
/// its lease never ends.
///
/// @param edge the graph edge of the export
/// @param writethrough whether every write is flushed before it is acknowledged
/// @param daemon a random number that identifies this run of the daemon
record NodeSession(Graph graph, Gate edge, Export export, boolean writethrough, long daemon)
        implements DiskSession, DiskSession.Lease {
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
        return ByteBuffer.allocate(HISTORY_BYTES).put((byte) 1).putLong(daemon).array();
    }

    /// The export flushes when a connection ends, so unflushed writes mean that an earlier process was killed.
    @Override
    public boolean lacksWrites(byte[] history, boolean unflushed) {
        return (unflushed && !writethrough && !WriteBuffering.survivesKill(graph, edge))
                || (!export.readOnly() && isInMemory(edge) && !Arrays.equals(history, history()));
    }

    @Override
    public boolean logsWrites() {
        return !writethrough && WriteBuffering.hasBuffers(graph, edge);
    }

    private boolean isInMemory(@Nullable Gate gate) {
        Node node = gate == null ? null : graph.target(gate);
        return node != null
                && (node.driver().equals("memory") || isInMemory(node.children().get("file")));
    }

    /// A node that is opened again knows nothing of a failed write-back, or of a server that has crashed.
    @Override
    public boolean verifiesWrites() {
        return false;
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
