package dev.lockstep.repagent.hub;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.DecliningDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.repagent.Protocol;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

class DirtyTrackingDiskTest {
    @Test
    void a_declined_write_is_marked() throws BlockException {
        var disk = new DirtyTrackingDisk(new DecliningDevice(new MemoryDevice(1 << 20)));
        assertFalse(disk.writeNow(Protocol.CLUSTER_BYTES, ByteBuffer.allocate(512)));
        assertEquals(1, disk.written().nextSet(0));
    }
}
