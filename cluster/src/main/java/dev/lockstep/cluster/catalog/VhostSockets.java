package dev.lockstep.cluster.catalog;

import java.nio.file.Path;

/// The paths at which a host exports the volumes as vhost-user-blk devices.
///
/// @hidden
public final class VhostSockets {
    private VhostSockets() {}

    /// Returns the directory of the sockets: `cluster.vhost` beside the NBD socket `cluster.sock`.
    public static Path directory(Path nbdSocket) {
        return Path.of(nbdSocket.toString().replaceFirst("\\.sock$", "") + ".vhost");
    }

    /// Returns the socket of a volume.
    public static Path of(Path nbdSocket, String volume) {
        return directory(nbdSocket).resolve(volume);
    }
}
