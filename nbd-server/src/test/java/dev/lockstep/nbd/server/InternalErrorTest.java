package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Set;
import org.junit.jupiter.api.Test;

class InternalErrorTest {
    /// Fails a write, and then the description that the log entry needs.
    private static final class ExhaustedDevice extends FilterDevice {
        private volatile boolean failsDescription;

        ExhaustedDevice() {
            super(new MemoryDevice(4096));
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) {
            failsDescription = true;
            throw new OutOfMemoryError("unable to create native thread");
        }

        @Override
        public String description() {
            if (failsDescription) {
                failsDescription = false;
                throw new OutOfMemoryError("unable to create native thread");
            }
            return "disk";
        }
    }

    @Test
    void a_write_fails_although_its_failure_cannot_be_logged() throws IOException {
        try (NbdServer server = NbdServer.start(Exports.of(new Export("disk", new Gate(new ExhaustedDevice()))));
                RawClient client = RawClient.simple(server.listen(Address.loopback()), "disk")) {
            client.write(1, 0, new byte[512]);
            assertEquals(new RawClient.Simple(NbdProtocol.EIO, 1), client.simpleReply());
        }
    }
}
