package dev.lockstep.nbd.client;

import dev.lockstep.block.NeedsPeers;
import java.nio.file.Files;
import java.nio.file.Path;

/// Runs the device contract tests against the NBD project's `nbd-server` with a raw file (simple replies, no
/// extents).
@NeedsPeers
class NbdServerContractTest extends RemoteContract {
    /// This server's flushes wait for the disk.
    @Override
    protected int operations() {
        return 200;
    }

    @Override
    Served serve(int size) throws Exception {
        Path disk = Files.createTempFile(directory, "disk", ".raw");
        Files.write(disk, new byte[size]);
        return Served.by(PeerServer.nbdServer(directory, disk, "flush = true", "trim = true"));
    }
}
