package dev.lockstep.colo.volume;

import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.NeedsPeers;
import org.junit.jupiter.api.Test;

/// Runs the tests of [VolumeFaultsTest] on a volume with three members.
@NeedsPeers
class MemberVolumeFaultsTest extends VolumeFaultsTest {
    @Override
    Cluster.Protocol protocol() {
        return Cluster.Protocol.MEMBERS;
    }

    @Test
    void a_client_finds_out_that_crashed_members_serve_without_the_one_that_has_its_writes() throws Exception {
        ClientHistory.Connection writer = cutPowerWhileOneIsSilent();
        assertFalse(writer.flush());
        assertFalse(writer.read(1));
        assertFalse(writer.write(1, false));
    }
}
