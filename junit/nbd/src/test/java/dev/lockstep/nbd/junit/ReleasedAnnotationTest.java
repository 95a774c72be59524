package dev.lockstep.nbd.junit;

import static org.junit.jupiter.api.Assertions.assertThrows;

import dev.lockstep.block.BlockException;
import dev.lockstep.nbd.Degradation;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.nio.ByteBuffer;
import org.junit.jupiter.api.Test;

/// The annotation as a test of release 0.1.0 uses it.
class ReleasedAnnotationTest {
    @Test
    @WithNbdServer(size = 1 << 20, without = Degradation.NO_ZEROES, faults = "read,nth=1,error=EIO")
    void a_read_fails_once(TestServer server) throws Exception {
        try (RemoteDevice client = RemoteDevice.open(RemoteOptions.of(server.uri()))) {
            assertThrows(BlockException.class, () -> client.read(0, ByteBuffer.allocate(512)));
            client.read(0, ByteBuffer.allocate(512));
        }
    }
}
