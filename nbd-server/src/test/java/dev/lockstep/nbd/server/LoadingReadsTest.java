package dev.lockstep.nbd.server;

import static dev.lockstep.nbd.NbdProtocol.CMD_DISC;
import static dev.lockstep.nbd.NbdProtocol.CMD_READ;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.file.PageCache;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Random;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests the reads that an event loop repeats after a miss of the page cache.
class LoadingReadsTest {
    private static final int BLOCK = 4096;
    private static final int FAST = 0;
    private static final int SLOW = BLOCK;
    private static final int BAD = 2 * BLOCK;

    /// Every second attempt at `FAST` succeeds, and at `BAD` fails. Only a blocking read returns `SLOW`.
    private static final class Drive extends FilterDevice {
        final AtomicInteger attempts = new AtomicInteger();
        final Semaphore blockingReads = new Semaphore(0);
        private boolean loading;

        Drive() {
            super(new MemoryDevice(3 * BLOCK));
        }

        @Override
        public boolean readNow(long offset, ByteBuffer target) throws BlockException {
            attempts.incrementAndGet();
            loading ^= offset != SLOW;
            if (offset == SLOW || loading) {
                PageCache.recordMiss();
                return false;
            }
            if (offset == BAD) {
                throw new BlockException(BlockException.Kind.IO, "bad sector");
            }
            return child.readNow(offset, target);
        }

        @Override
        public void read(long offset, ByteBuffer target) throws BlockException {
            blockingReads.acquireUninterruptibly();
            child.read(offset, target);
        }
    }

    private final Drive drive = new Drive();

    private static NbdServer start(BlockDevice disk, Duration spin) {
        return NbdServer.start(Exports.of(new Export("disk", disk)), ServerOptions.DEFAULT.withSpin(spin));
    }

    private static RawClient connect(NbdServer server) throws IOException {
        return RawClient.simple(server.listen(Address.loopback()), "disk");
    }

    private static void assertReply(RawClient client, long cookie) throws IOException {
        assertEquals(new RawClient.Simple(0, cookie), client.simpleReply());
        assertEquals(ByteBuffer.allocate(BLOCK), client.receive(BLOCK));
    }

    @Test
    void reads_complete_and_fail_on_the_loop_while_another_hangs() throws Exception {
        try (NbdServer server = start(drive, ServerOptions.SPIN_ALONE);
                RawClient client = connect(server)) {
            assertReply(client.request(CMD_READ, 1, SLOW, BLOCK).request(CMD_READ, 2, FAST, BLOCK), 2);
            assertEquals(
                    new RawClient.Simple(NbdProtocol.EIO, 3),
                    client.request(CMD_READ, 3, BAD, BLOCK).simpleReply());
            drive.blockingReads.release();
            assertReply(client, 1);
        }
    }

    @Test
    void few_reads_of_a_slow_drive_are_repeated() throws Exception {
        try (NbdServer server = start(drive, ServerOptions.SPIN_ALONE);
                RawClient client = connect(server)) {
            int repeated = 0;
            for (int cookie = 0; cookie < 100; cookie++) {
                drive.blockingReads.release();
                assertReply(client.request(CMD_READ, cookie, SLOW, BLOCK), cookie);
                repeated += drive.attempts.getAndSet(0) > 1 ? 1 : 0;
            }
            assertEquals(32 + 1, repeated, "the first reads, and one probe");
        }
    }

    @Test
    void a_loop_that_does_not_poll_repeats_nothing() throws Exception {
        try (NbdServer server = start(drive, Duration.ZERO);
                RawClient client = connect(server)) {
            drive.blockingReads.release();
            assertReply(client.request(CMD_READ, 1, FAST, BLOCK), 1);
            assertEquals(1, drive.attempts.get());
        }
    }

    @Test
    void reads_of_an_evicted_file_are_answered_before_a_disconnect(@TempDir Path directory) throws Exception {
        int reads = 64;
        byte[] content = new byte[4 << 20];
        Random random = new Random(Seeds.get());
        random.nextBytes(content);
        Path path = Files.write(directory.resolve("disk"), content);
        PageCache.evict(path);
        try (FileDevice file = FileDevice.open(FileOptions.of(path));
                NbdServer server = start(file, ServerOptions.SPIN_ALONE);
                RawClient client = connect(server)) {
            for (int offset : random.ints(reads, 0, content.length - BLOCK).toArray()) {
                client.request(CMD_READ, offset, offset, BLOCK);
            }
            client.request(CMD_DISC, 0, 0, 0);
            for (int count = 0; count < reads; count++) {
                RawClient.Simple reply = client.simpleReply();
                assertEquals(0, reply.error());
                assertEquals(ByteBuffer.wrap(content, (int) reply.cookie(), BLOCK), client.receive(BLOCK));
            }
            assertTrue(client.isHungUp());
        }
    }
}
