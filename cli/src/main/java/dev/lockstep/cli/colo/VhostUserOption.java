package dev.lockstep.cli.colo;

import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.colo.volume.VhostUserSocket;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import picocli.CommandLine.Option;

/// The option that exports a volume as vhost-user-blk devices, which `colo node` and `colo attach` share.
final class VhostUserOption {
    @Option(
            names = "--vhost-user-blk",
            paramLabel = "[DISK=]PATH",
            description = "Also export the disk as a vhost-user-blk device on this Unix socket. With several disks,"
                    + " repeat the option and name each disk. Not in colo mode.")
    private List<String> sockets = List.of();

    /// A running volume.
    @FunctionalInterface
    interface Exporter {
        void serve(VhostUserSocket socket) throws IOException;
    }

    /// Listens on each socket, and closes `server` if that fails.
    void serve(Exporter volume, SocketAccess access, ServerProcess.Closing server) throws IOException {
        List<Address> bound = new ArrayList<>();
        try {
            for (String text : sockets) {
                VhostUserSocket socket = VhostUserSocket.parse(text);
                volume.serve(socket);
                bound.add(new Address.Unix(socket.path()));
            }
        } catch (IOException | IllegalArgumentException e) {
            server.close();
            throw new IOException(e.getMessage(), e);
        }
        access.applyTo(bound, server);
    }
}
