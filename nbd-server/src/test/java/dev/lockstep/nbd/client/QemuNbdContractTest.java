package dev.lockstep.nbd.client;

import dev.lockstep.block.NeedsPeers;
import java.nio.file.Files;
import java.nio.file.Path;

/// Runs the device contract tests against qemu-nbd with a raw file.
@NeedsPeers
class QemuNbdContractTest extends RemoteContract {
    @Override
    Served serve(int size) throws Exception {
        Path disk = Files.createTempFile(directory, "disk", ".raw");
        Files.write(disk, new byte[size]);
        return Served.by(PeerServer.qemuNbd(directory, "--shared=4", disk.toString()));
    }
}
