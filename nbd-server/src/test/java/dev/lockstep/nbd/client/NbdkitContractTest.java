package dev.lockstep.nbd.client;

import dev.lockstep.block.NeedsPeers;

/// The server is nbdkit over memory.
@NeedsPeers
class NbdkitContractTest extends RemoteContract {
    @Override
    Served serve(int size) throws Exception {
        return Served.by(PeerServer.nbdkit(folder, "memory", Integer.toString(size)));
    }
}
