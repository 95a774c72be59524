package dev.lockstep.colo.volume;

import dev.lockstep.block.NeedsPeers;

/// Runs the tests of [VolumeFaultsTest] on a volume with three members.
@NeedsPeers
class MemberVolumeFaultsTest extends VolumeFaultsTest {
    @Override
    Cluster.Protocol protocol() {
        return Cluster.Protocol.MEMBERS;
    }
}
