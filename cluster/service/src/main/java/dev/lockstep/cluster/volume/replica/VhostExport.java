package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.volume.VhostSockets;
import dev.lockstep.colo.node.Nodes;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// The vhost-user-blk socket of one volume. A host whose clients use TCP has none. Used only by the volume's worker.
final class VhostExport {
    /// A guest sees no more of a serial number, and tells its disks apart by it.
    private static final int SERIAL_CHARS_MAX = 20;

    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private final String name;
    private final Nodes nodes;
    private final Address export;
    private boolean listening;
    private @Nullable String failure;

    VhostExport(String name, Nodes nodes, Address export) {
        this.name = name;
        this.nodes = nodes;
        this.export = export;
    }

    /// Listens for an attached volume, unless it does. A failure is logged, and leaves the NBD export working.
    void listen() {
        if (listening || !(export instanceof Address.Unix(Path nbdSocket))) {
            return;
        }
        try {
            VhostSockets.createDirectory(nbdSocket);
            Path socket = VhostSockets.of(nbdSocket, name);
            nodes.serveVhostUser(name, Names.shorten(name, SERIAL_CHARS_MAX), socket);
            listening = true;
            // The directory decides who may connect.
            Files.setPosixFilePermissions(socket, PosixFilePermissions.fromString("rw-rw-rw-"));
        } catch (IOException | IllegalArgumentException e) {
            // A long name in a deep directory can exceed the limit of a socket's path.
            if (!Objects.equals(e.getMessage(), failure)) {
                LOG.warn("{}: there is no vhost-user-blk socket: {}", name, e.getMessage());
            }
            failure = e.getMessage();
        }
    }

    /// Records that the volume has been detached, which has closed the socket.
    void forget() {
        listening = false;
    }
}
