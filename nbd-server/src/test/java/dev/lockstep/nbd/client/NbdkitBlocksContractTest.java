package dev.lockstep.nbd.client;

import dev.lockstep.block.NeedsPeers;

/// Runs the device contract tests against an nbdkit that rejects requests not aligned to 512 bytes or over 16 KiB.
@NeedsPeers
class NbdkitBlocksContractTest extends RemoteContract {
    @Override
    Served serve(int size) throws Exception {
        return Served.by(PeerServer.nbdkit(
                directory,
                "--filter=blocksize-policy",
                "memory",
                Integer.toString(size),
                "blocksize-minimum=512",
                "blocksize-preferred=4096",
                "blocksize-maximum=16384",
                "blocksize-error-policy=error"));
    }
}
