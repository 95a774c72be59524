package dev.lockstep.nbd.server;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.Capabilities;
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
import java.util.concurrent.CyclicBarrier;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;

/// Tests that the server's buffers are aligned for direct I/O. The gate copies unaligned data into a small pool of
/// bounce buffers, so many requests can be in flight on the disk only if none of them needs one.
class AlignedBuffersTest {
    private static final int BLOCK = 4096;
    private static final int REQUESTS = 32;

    @Test
    void many_requests_run_concurrently_on_a_disk_that_requires_aligned_memory() throws IOException {
        try (NbdServer server = NbdServer.start(Exports.of(new Export("disk", new Gate(new Aligned()))));
                RawClient client = RawClient.simple(server.listen(new Address.Tcp("127.0.0.1", 0)), "disk")) {
            for (int index = 0; index < REQUESTS; index++) {
                client.write(index, (long) index * BLOCK, new byte[BLOCK]);
            }
            awaitSuccess(client, 0);
            for (int index = 0; index < REQUESTS; index++) {
                client.request(NbdProtocol.CMD_READ, index, (long) index * BLOCK, BLOCK);
            }
            awaitSuccess(client, BLOCK);
        }
    }

    private static void awaitSuccess(RawClient client, int bytes) throws IOException {
        for (int index = 0; index < REQUESTS; index++) {
            assertEquals(0, client.simpleReply().error());
            client.receive(bytes);
        }
    }

    /// Blocks requests until [#REQUESTS] of them are pending.
    private static final class Aligned extends FilterDevice {
        private final CyclicBarrier together = new CyclicBarrier(REQUESTS);

        Aligned() {
            super(new MemoryDevice("aligned", REQUESTS * BLOCK));
        }

        @Override
        public String description() {
            return "aligned";
        }

        @Override
        public Capabilities capabilities() {
            Capabilities below = child.capabilities();
            return new Capabilities(false, below.fua(), below.zero(), below.discard(), BLOCK, true, BLOCK, true);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            awaitOthers();
            child.read(offset, target);
        }

        @Override
        public void write(long offset, ByteBuffer source, Set<WriteFlag> flags) throws BlockException {
            awaitOthers();
            child.write(offset, source, flags);
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) {
            return false;
        }

        @Override
        public boolean writeNow(long offset, ByteBuffer source) {
            return false;
        }

        private void awaitOthers() throws BlockException {
            try {
                together.await(1, TimeUnit.MINUTES);
            } catch (Exception e) {
                throw new BlockException(Kind.TIMEOUT, "the others did not come", e);
            }
        }
    }
}
