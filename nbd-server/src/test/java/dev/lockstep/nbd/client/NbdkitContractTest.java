package dev.lockstep.nbd.client;

import dev.lockstep.block.NeedsPeers;

/// Runs the device contract tests against nbdkit with a memory disk.
@NeedsPeers
class NbdkitContractTest extends RemoteContract {
    @Override
    Served serve(int size) throws Exception {
        return Served.by(PeerServer.nbdkit(directory, "memory", Integer.toString(size)));
    }
}
