package dev.lockstep.colo.junit;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.colo.machine.FailoverTo;
import dev.lockstep.colo.machine.Mode;
import dev.lockstep.colo.machine.State;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

/// Tests what a client on the surviving host sees of a failover to a checkpoint.
@Slow
class RollbackTest {
    @Test
    @WithPair(size = 1 << 20, mode = Mode.CHECKPOINT)
    void a_connection_cannot_be_used_after_its_writes_were_discarded(TestPair pair) throws Exception {
        RemoteOptions survivor = RemoteOptions.of(pair.b().uri());
        ByteBuffer found = ByteBuffer.allocate(512);
        try (RemoteDevice disk = RemoteDevice.open(survivor)) {
            disk.write(0, sector(1), WriteFlag.DURABLE);
            pair.a().node().checkpoint();
            disk.write(0, sector(2), WriteFlag.DURABLE);
            pair.a().crash();
            pair.b().awaitState(State.DEGRADED);
            pair.b().node().failover(FailoverTo.CHECKPOINT, false);
            pair.b().await(status -> status.state() != State.FAILING_OVER);
            assertThrows(BlockException.class, () -> disk.read(0, found));
        }
        try (RemoteDevice disk = RemoteDevice.open(survivor)) {
            disk.read(0, found.clear());
            assertEquals(sector(1), found.clear());
        }
    }

    private static ByteBuffer sector(int number) {
        return ByteBuffer.allocate(512).putInt(0, number);
    }
}
