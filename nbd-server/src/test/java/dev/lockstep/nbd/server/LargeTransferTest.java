package dev.lockstep.nbd.server;

import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.PagePipe;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.filter.FilterDevice;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdProtocol;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashSet;
import java.util.Random;
import java.util.Set;
import java.util.concurrent.atomic.AtomicLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Tests large reads and writes of files, most of which use the zero-copy path.
@Slow
class LargeTransferTest {
    private static final int MIB = 1 << 20;
    private static final int SIZE = 16 * MIB;

    /// More than the socket, the pipes and a connection's memory quota can hold.
    private static final int READS_AT_ONCE = 100;

    @TempDir
    private Path directory;

    /// Counts the transfers that go through pipes.
    private static final class Counting extends FilterDevice {
        final AtomicLong lent = new AtomicLong();
        final AtomicLong stored = new AtomicLong();

        Counting(FileDevice file) {
            super(file);
        }

        @Override
        public boolean spliceReadNow(long offset, int length, PagePipe pipe) throws BlockException {
            boolean done = child.spliceReadNow(offset, length, pipe);
            lent.addAndGet(done ? length : 0);
            return done;
        }

        @Override
        public int storeNow(long offset, int length, PagePipe pipe) throws BlockException {
            int done = child.storeNow(offset, length, pipe);
            stored.addAndGet(done);
            return done;
        }
    }

    @Test
    void a_file_in_memory_is_transferred_whole() throws Exception {
        try (FileDevice file = FileDevice.inMemory("disk", SIZE)) {
            Counting disk = transfer(file);
            assertTrue(disk.lent.get() > 0, "pages were lent");
            assertTrue(disk.stored.get() > 0, "payloads went through a pipe");
        }
    }

    /// Before Linux 6.5 the server cannot detect cached pages, so it does no zero-copy reads. On a busy disk, all
    /// writes may also take another path.
    @Test
    void a_file_on_a_disk_is_transferred_whole() throws Exception {
        Path path = Path.of("target", "large-" + System.nanoTime() + ".raw");
        try (FileDevice file = FileDevice.create(FileOptions.of(path), SIZE)) {
            transfer(file);
        } finally {
            Files.delete(path);
        }
    }

    private Counting transfer(FileDevice file) throws Exception {
        long seed = Seeds.get();
        System.out.println("seed " + seed);
        Random random = new Random(seed);
        Counting disk = new Counting(file);
        byte[] model = new byte[SIZE];
        try (NbdServer server = NbdServer.start(Exports.of(new Export("disk", new Gate(disk))))) {
            Address address = server.listen(new Address.Unix(directory.resolve("nbd.sock")));
            try (RawClient client = RawClient.structured(address, "disk")) {
                for (int round = 0; round < 60; round++) {
                    write(client, random, model);
                }
                readAll(client, random, model);
            }
            await().until(() -> server.heldBytes().get() == 0);
        }
        ByteBuffer whole = ByteBuffer.allocate(SIZE);
        file.read(0, whole);
        assertEquals(ByteBuffer.wrap(model), whole.flip());
        return disk;
    }

    /// Sends one write in pieces of random size, occasionally hundreds of tiny ones.
    private static void write(RawClient client, Random random, byte[] model) throws IOException {
        int length = random.nextInt(3 * MIB) + 1;
        int offset = random.nextInt(SIZE - length + 1);
        if (random.nextBoolean()) {
            length = Math.max(4096, length & -4096);
            offset = Math.min(offset & -4096, SIZE - length);
        }
        byte[] bytes = new byte[length];
        random.nextBytes(bytes);
        System.arraycopy(bytes, 0, model, offset, length);
        client.send(RawClient.header(0, NbdProtocol.CMD_WRITE, 7, offset, length));
        int largest = random.nextInt(4) == 0 ? 100 : MIB;
        ByteBuffer payload = ByteBuffer.wrap(bytes);
        for (int pieces = 0; payload.hasRemaining(); pieces++) {
            int piece = pieces < 500 ? random.nextInt(largest) + 1 : length;
            int end = Math.min(length, payload.position() + piece);
            client.send(payload.limit(end));
            payload.limit(length);
        }
        assertEquals(new RawClient.Simple(0, 7), client.simpleReply());
    }

    /// Requests much more data than the client initially reads.
    private static void readAll(RawClient client, Random random, byte[] model) throws IOException {
        Set<Long> open = new HashSet<>();
        for (long cookie = 0; cookie < READS_AT_ONCE; cookie++) {
            int length = random.nextInt(2 * MIB) + 1;
            client.request(NbdProtocol.CMD_READ, cookie, random.nextInt(SIZE - length + 1), length);
            open.add(cookie);
        }
        while (!open.isEmpty()) {
            RawClient.Chunk chunk = client.chunk();
            ByteBuffer payload = chunk.payload();
            int offset = (int) payload.getLong();
            boolean hole = chunk.type() == NbdProtocol.REPLY_TYPE_OFFSET_HOLE;
            int length = hole ? payload.getInt() : payload.remaining();
            ByteBuffer bytes = hole ? ByteBuffer.allocate(length) : payload;
            assertEquals(ByteBuffer.wrap(model, offset, length), bytes, "at " + offset);
            if (chunk.isLast()) {
                assertTrue(open.remove(chunk.cookie()));
            }
        }
    }

    @Test
    void all_resources_are_released_when_a_client_abandons_its_replies() throws Exception {
        try (FileDevice file = FileDevice.inMemory("disk", SIZE);
                NbdServer server = NbdServer.start(Exports.of(new Export("disk", new Gate(file))))) {
            byte[] bytes = new byte[SIZE];
            new Random(1).nextBytes(bytes);
            file.write(0, ByteBuffer.wrap(bytes), WriteFlag.NONE);
            Address address = server.listen(new Address.Unix(directory.resolve("nbd.sock")));
            for (int i = 0; i < 30; i++) {
                try (RawClient client = RawClient.structured(address, "disk")) {
                    client.request(NbdProtocol.CMD_READ, 1, 0, SIZE);
                    client.chunk();
                    client.send(RawClient.header(0, NbdProtocol.CMD_WRITE, 2, 0, MIB));
                    client.send(ByteBuffer.allocate(MIB / 16)); // the server need not take more
                }
            }
            await().until(() -> server.heldBytes().get() == 0);
            try (RawClient client = RawClient.structured(address, "disk")) {
                client.request(NbdProtocol.CMD_READ, 1, 0, SIZE);
                int left = SIZE;
                while (left > 0) {
                    left -= client.chunk().payload().remaining() - Long.BYTES;
                }
                assertEquals(0, left);
            }
        }
    }
}
